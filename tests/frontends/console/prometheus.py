"""Runs a real Prometheus, configured from compose/watch, against a test console."""

import json
import shutil
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from runtime.process import ports

WATCH: Final = Path(__file__).parents[3] / "compose" / "watch"
POLL_INTERVAL_S: Final = 0.25


class Prometheus:
    """A Prometheus server that scrapes the console at `address`, and evaluates its rules every second.

    The scrape interval is also the scrape timeout, and a failed scrape resets every alert, so it is not shortened.
    """

    def __init__(self, folder: Path, address: str) -> None:
        target = urllib.parse.urlsplit(address).netloc
        config = (WATCH / "prometheus.yaml").read_text()
        assert "console:8088" in config
        config = config.replace("console:8088", target).replace("evaluation_interval: 5s", "evaluation_interval: 1s")
        (folder / "prometheus.yaml").write_text(config)
        shutil.copy(WATCH / "rules.yaml", folder)
        self._base = f"http://127.0.0.1:{ports.free(1)[0]}"
        self.process = subprocess.Popen(
            [
                "prometheus",
                f"--config.file={folder / 'prometheus.yaml'}",
                f"--storage.tsdb.path={folder / 'data'}",
                f"--web.listen-address={self._base.removeprefix('http://')}",
                "--log.level=warn",
            ]
        )

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(20)

    def get(self, path: str, **parameters: str) -> Any:
        """Call the Prometheus API and return the `data` of the response."""
        address = f"{self._base}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(address, timeout=10) as response:
            return json.load(response)["data"]

    def values(self, expression: str) -> list[float]:
        """Return the current values of an expression, without labels."""
        return [float(row["value"][1]) for row in self.get("query", query=expression)["result"]]

    def ready(self) -> bool:
        """Return True once the console has been scraped."""
        try:
            return self.values("hvcluster_up") == [1.0]
        except urllib.error.URLError:
            return False

    def rules(self) -> list[Any]:
        """Return the alerting rules."""
        return [rule for group in self.get("rules")["groups"] for rule in group["rules"]]

    def is_clear(self, alert: str) -> bool:
        """Return True if an alert is inactive, and the latest scrape succeeded and does not meet its condition."""
        rule = next(rule for rule in self.rules() if rule["name"] == alert)
        return rule["state"] == "inactive" and self.values(f"hvcluster_up unless on () ({rule['query']})") == [1.0]

    def firing(self) -> set[tuple[str, str]]:
        """Return the alert name and `name` label of each firing alert."""
        alerts = self.get("alerts")["alerts"]
        return {
            (alert["labels"]["alertname"], alert["labels"].get("name", ""))
            for alert in alerts
            if alert["state"] == "firing"
        }


def until(done: Callable[[], bool], limit_s: float, what: str) -> None:
    """Wait for a condition, and fail the test on timeout."""
    end = time.monotonic() + limit_s
    while not done():
        assert time.monotonic() < end, f"timed out after {limit_s:g} s waiting for {what}"
        time.sleep(POLL_INTERVAL_S)
