"""A client for `hvc chaos --client`. Each value is a record, and all calls go to the floating address."""

import contextlib
import http.client
import re

PORT = 80


def call(address: tuple[str, int], method: str, body: str | None, timeout_s: float) -> str:
    with contextlib.closing(http.client.HTTPConnection(*address, timeout=timeout_s)) as connection:
        connection.request(method, "/", body)
        response = connection.getresponse()
        if response.status != http.HTTPStatus.OK:
            raise RuntimeError(f"status {response.status}: {response.reason}")
        return response.read().decode()


def add(address: tuple[str, int], value: int) -> None:
    call(address, "POST", str(value), timeout_s=5)


def read(address: tuple[str, int]) -> list[str]:
    # The service also has the records of other clients, and a failure can cut off one that was not acknowledged.
    return re.findall(r"^\d{16}$", call(address, "GET", None, timeout_s=50), re.MULTILINE)
