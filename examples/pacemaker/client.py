"""A client for `hvc chaos --client`. Each value is a record, and all calls go to the floating address."""

import contextlib
import http.client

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
    return [record for record in call(address, "GET", None, timeout_s=50).splitlines() if record.isdigit()]
