"""Each value is a row. A standby refuses writes, but can be read."""

import psycopg

PORT = 5432
connections = {}


def execute(address, *statement):
    if address not in connections or connections[address].closed:
        host, port = address
        connections[address] = psycopg.connect(host=host, port=port, user="postgres", autocommit=True)
    return connections[address].execute(*statement)


def setup(address):
    execute(address, "create table if not exists t (v bigint)")


def add(address, value):
    execute(address, "insert into t values (%s)", [value])


def read(address):
    return [row[0] for row in execute(address, "select v from t")]


def is_leader(address):
    return not execute(address, "select pg_is_in_recovery()").fetchone()[0]
