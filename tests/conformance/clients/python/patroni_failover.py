"""Tests Patroni's `etcd:` mode: kills PostgreSQL's primary under load. No acknowledged row may be lost.

Arguments: client addresses of the cluster, separated by commas; an empty directory; PostgreSQL's folder of programs.
"""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

import psycopg2
import yaml

HOSTS, BASE, PROGRAMS = sys.argv[1], Path(sys.argv[2]), sys.argv[3]
PATIENCE = 180
ROWS = 200


def free_port() -> int:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return listener.getsockname()[1]


class Node:
    """A PostgreSQL server with its Patroni."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.port = free_port()
        self.data = BASE / name
        self.rest = rest = f"127.0.0.1:{free_port()}"
        config = {
            "scope": "judge",
            "name": name,
            "restapi": {"listen": rest, "connect_address": rest},
            "etcd": {"hosts": HOSTS},
            "bootstrap": {
                "dcs": {
                    "ttl": 20,
                    "loop_wait": 1,
                    "retry_timeout": 3,
                    "synchronous_mode": True,
                    "postgresql": {"use_pg_rewind": False, "parameters": {"fsync": "off"}},
                },
                "initdb": ["no-sync", {"encoding": "UTF8"}, {"locale": "C"}],
            },
            "postgresql": {
                "listen": f"127.0.0.1:{self.port}",
                "connect_address": f"127.0.0.1:{self.port}",
                "data_dir": str(self.data),
                "bin_dir": PROGRAMS,
                "pgpass": str(BASE / f"{name}.pass"),
                "authentication": {
                    "superuser": {"username": "postgres", "password": "p"},
                    "replication": {"username": "replica", "password": "p"},
                },
                "parameters": {"unix_socket_directories": str(BASE)},
                "pg_hba": [
                    "host all all 127.0.0.1/32 md5",
                    "host replication all 127.0.0.1/32 md5",
                    "local all all trust",
                ],
            },
        }
        file = BASE / f"{name}.yml"
        file.write_text(yaml.safe_dump(config))
        with (BASE / f"{name}.log").open("w") as log:
            command = [sys.executable, "-m", "patroni", str(file)]
            self.patroni = subprocess.Popen(command, stdout=log, stderr=log)

    def connect(self) -> "psycopg2.extensions.connection":
        connection = psycopg2.connect(
            host="127.0.0.1", port=self.port, user="postgres", password="p", connect_timeout=5
        )
        connection.autocommit = True
        return connection

    def query(self, text: str) -> object:
        """Returns the first value of the result, or None if the server cannot answer."""
        try:
            with contextlib.closing(self.connect()) as connection, connection.cursor() as cursor:
                cursor.execute(text)
                row = cursor.fetchone()
                return row[0] if row else None
        except psycopg2.Error:
            return None

    def is_primary(self) -> bool:
        return self.query("SELECT pg_is_in_recovery()") is False

    def role_of(self, other: str) -> str | None:
        """Returns the role of a node, which is stored in the cluster."""
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://{self.rest}/cluster", timeout=5) as answer:
            members = json.load(answer)["members"]
            return next((member["role"] for member in members if member["name"] == other), None)
        return None

    def kill(self) -> None:
        self.patroni.kill()
        self.patroni.wait()
        with contextlib.suppress(OSError, ValueError):
            os.kill(int((self.data / "postmaster.pid").read_text().split()[0]), signal.SIGKILL)


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.2)


def insert(node: Node, first: int) -> int:
    """Inserts rows until all are acknowledged. Returns the number of the last one."""
    with contextlib.closing(node.connect()) as connection, connection.cursor() as cursor:
        for number in range(first, first + ROWS):
            cursor.execute("INSERT INTO rows VALUES (%s)", (number,))
    return first + ROWS - 1


def main() -> None:
    nodes = [Node("one")]
    try:
        wait_for("the first primary", nodes[0].is_primary)
        nodes.append(Node("two"))
        wait_for("the synchronous standby", lambda: nodes[0].role_of("two") == "sync_standby")
        with contextlib.closing(nodes[0].connect()) as connection, connection.cursor() as cursor:
            cursor.execute("CREATE TABLE rows (number int PRIMARY KEY)")
        last = insert(nodes[0], 1)
        nodes[0].kill()
        began = time.monotonic()
        wait_for("the new primary", nodes[1].is_primary)
        pause = time.monotonic() - began
        found = nodes[1].query("SELECT count(*) FROM rows")
        assert found == last, f"{found} of {last} rows"
        wait_for("a writable primary", lambda: nodes[1].query("INSERT INTO rows VALUES (0) RETURNING 0") == 0)
        print(f"Patroni: new primary after {pause:.1f} s, all {last} rows found")
    finally:
        for node in nodes:
            node.kill()


main()
