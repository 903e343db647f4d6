"""Which files the engine reads from a container. `tests/docker/test_logged_faults.py` reads real ones."""

import pytest

from model.errors import Failure
from orchestrator.driver.engine import Engine


@pytest.mark.parametrize("folder", ["/credentials", "/data/other", "/guests/a/b/data", ""])
async def test_engine_reads_logs_only_in_the_data_folders_of_nodes(folder: str) -> None:
    with pytest.raises(Failure, match="is not the data folder"):
        await Engine().fact_log("any", folder)
