"""Each value is a member of one set."""

import functools

import redis


@functools.cache
def connect(address):
    return redis.Redis(*address, socket_timeout=15)


def add(address, value):
    connect(address).sadd("values", value)


def read(address):
    return connect(address).smembers("values")
