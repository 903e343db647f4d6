"""Runs the seeds of a campaign on an existing Dask cluster (the extra `dask` of the package).

Gives back the same values as processes of this machine. The scheduler hands the seeds of a lost worker to another one;
a seed that kills worker after worker is reported.
"""

from __future__ import annotations

import pickle
from collections.abc import Iterator, Sequence
from concurrent.futures import CancelledError
from functools import partial
from itertools import islice
from typing import Final

from distributed import Client, Future, as_completed
from distributed.scheduler import KilledWorker

from hvcluster.bootstrap import call_pickled

from .campaign import Assignment, Done, run_one
from .source_hash import source_hash

AHEAD: Final = 5_000
"""Seeds that the scheduler has at a time: seconds of work for a hundred cores, and little to remember."""


class VersionMismatch(Exception):
    """A worker has different sources than the process that started the campaign."""


def _run_on_worker(task: bytes, sources: str, seed: int) -> Done:
    """Run the pickled `task` for a seed. It is unpickled only after the versions are known to match."""
    if source_hash(with_simulator=True) != sources:
        raise VersionMismatch("has another version of hvcluster; install the one that the campaign is started from")
    done: Done = pickle.loads(task)(seed)
    return done


class DaskCluster:
    """The cluster at an address such as tcp://10.0.0.1:8786. Its workers need this package installed."""

    def __init__(self, address: str, timeout_s: float = 10.0) -> None:
        self._address = address
        self._timeout_s = timeout_s

    def run(self, assignment: Assignment, seeds: Sequence[int]) -> Iterator[Done | str]:
        """All seeds, as they are done. Raises ValueError when nobody answers at the address, or with other sources."""
        try:
            client = Client(self._address, timeout=self._timeout_s, set_as_default=False)
        except OSError as error:
            raise ValueError(f"no Dask scheduler answers at {self._address}: {error}") from None
        run = pickle.dumps(partial(run_one, assignment))
        task = pickle.dumps(partial(_run_on_worker, run, source_hash(with_simulator=True)))
        waiting = iter(seeds)
        running: dict[Future[Done], int] = {}

        def more(count: int) -> list[Future[Done]]:
            """Hand out the next seeds."""
            new = {client.submit(call_pickled, task, seed, pure=False): seed for seed in islice(waiting, count)}
            running.update(new)
            return list(new)

        with client:
            if not client.nthreads():
                yield f"no worker has connected to {self._address} yet; the campaign waits for one"
            ready = as_completed(more(AHEAD), loop=client.loop)
            for future in ready:
                seed = running.pop(future)
                ready.update(more(1))
                try:
                    yield future.result()
                except VersionMismatch as error:
                    raise ValueError(f"a worker of {self._address} {error}") from None
                except CancelledError:
                    raise ValueError(f"the Dask scheduler at {self._address} is gone; start it, and go on") from None
                except KilledWorker as error:
                    yield f"seed {seed} killed its workers, one after another: {error}"
                    yield Done(seed, f"seed {seed}: its workers died", 0.0, 0.0, 0, -1.0, {})
