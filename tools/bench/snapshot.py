"""Time the encoding and decoding of a snapshot of the cluster database.

The times are CPU times. `index_ms` builds the database's indexes from the decoded snapshot.
"""

import gc
import time

from model.formats import canonical_json
from node.core.database.database import Database, DatabaseImage
from sim.faults.labs import Plan

from .harness import BenchRun, entry, option


@entry(comparable=True)
@option("--nodes", 16, "Hosts.", minimum=2)
@option("--vms", 1000, "VMs.")
@option("--rounds", 21, "Measurements.")
def command(run: BenchRun, nodes: int, vms: int, rounds: int) -> None:
    database = Database.created(Plan(nodes=nodes, vms=vms).definition())
    run.record("database", vms=len(database.groups), size_bytes=len(database.encode()))
    gc.freeze()  # as in a node, where the collector does not visit the modules
    for _ in range(rounds):
        _measure(run, database)


def _measure(run: BenchRun, database: Database) -> None:
    began = time.process_time()
    data = database.encode()
    encoded = time.process_time()
    image = canonical_json.load(DatabaseImage, data)  # Database.decode would answer from its cache
    decoded = time.process_time()
    restored = Database(image)
    indexed = time.process_time()
    run.check(restored.image() == database.image(), "the decoded database differs from the encoded one")
    run.sample(
        "snapshot",
        encode_ms=1000 * (encoded - began),
        decode_ms=1000 * (decoded - encoded),
        index_ms=1000 * (indexed - decoded),
    )


if __name__ == "__main__":
    command()
