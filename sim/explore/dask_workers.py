"""Runs a campaign's seeds on an existing Dask cluster. Requires the `dask` extra.

The results are the same as with local processes. The scheduler reassigns the seeds of a lost worker; a seed that keeps
killing workers is reported.
"""

import pickle
from collections.abc import Iterator, Sequence
from concurrent.futures import CancelledError
from functools import partial
from itertools import islice
from typing import Final

from distributed import Client, Future, as_completed
from distributed.scheduler import KilledWorker

from hvcluster.bootstrap import call_pickled

from .campaign import Campaign, SeedResult, run_one
from .source_hash import source_hash

AHEAD: Final = 5_000
"""The number of seeds queued at the scheduler. This is several seconds of work for a hundred CPU cores."""


class VersionMismatch(Exception):
    """A worker's source code differs from that of the process that started the campaign."""


def _run_on_worker(task: bytes, sources: str, seed: int) -> SeedResult:
    """Run the pickled `task` for a seed. The task is unpickled only after the source versions are known to match."""
    if source_hash(with_simulator=True) != sources:
        raise VersionMismatch("has another version of hvcluster; install the same version as on this machine")
    done: SeedResult = pickle.loads(task)(seed)
    return done


class DaskCluster:
    """A Dask cluster at an address such as tcp://10.0.0.1:8786. Its workers need hvcluster installed."""

    def __init__(self, address: str, timeout_s: float = 10.0) -> None:
        self._address = address
        self._timeout_s = timeout_s

    def run(self, campaign: Campaign, seeds: Sequence[int]) -> Iterator[SeedResult | str]:
        """Yield results as they complete. Raises ValueError if the scheduler is unreachable or versions differ."""
        try:
            client = Client(self._address, timeout=self._timeout_s, set_as_default=False)
        except OSError as error:
            raise ValueError(f"cannot reach a Dask scheduler at {self._address}: {error}") from None
        run = pickle.dumps(partial(run_one, campaign))
        task = pickle.dumps(partial(_run_on_worker, run, source_hash(with_simulator=True)))
        waiting = iter(seeds)
        running: dict[Future[SeedResult], int] = {}

        def more(count: int) -> list[Future[SeedResult]]:
            """Submit the next `count` seeds."""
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
                    raise ValueError(
                        f"the Dask scheduler at {self._address} is gone; restart it and resume the campaign"
                    ) from None
                except KilledWorker as error:
                    yield f"seed {seed} killed its workers, one after another: {error}"
                    yield SeedResult(seed, f"seed {seed}: its workers died", 0.0, 0.0, 0, -1.0, {})
