"""Backs up a member to moto's S3 server under faults, kills the member, and restores it. `s3` runs this file."""

import atexit
import base64
import http.client
import json
import logging
import os
import random
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import make_server

from program import require_isolation, wait

MEMBER = "127.0.0.1:2379"
# Writes that the loss of the member may lose, in seconds.
PROMISE = 5


class Faults:
    """S3 server that fails as often as `share` says."""

    def __init__(self, seed: int) -> None:
        self.share = 0.0
        self.failed = 0
        self.random = random.Random(seed)
        self.server = DomainDispatcherApplication(create_backend_app)

    def __call__(self, environ: dict[str, Any], start: Callable[..., Any]) -> Iterable[bytes]:
        if self.random.random() < self.share:
            self.failed += 1
            time.sleep(self.random.random())
            if self.random.random() < 0.3:
                # The request takes effect, but its response is lost.
                list(self.server(environ, lambda *_: lambda _: None))
            status = self.random.choice(["503 Slow Down", "500 Internal Server Error", "429 Too Many Requests"])
            start(status, [("Content-Length", "0")])
            return []
        return self.server(environ, start)


def call(path: str, body: dict[str, Any]) -> dict[str, Any]:
    """Sends a request to the member's JSON gateway."""
    connection = http.client.HTTPConnection(MEMBER, timeout=60)
    connection.request("POST", path, json.dumps(body))
    response = connection.getresponse()
    text = response.read()
    if response.status != 200:
        raise OSError(f"{response.status}: {text!r}")
    return json.loads(text)


def archived_until() -> float:
    """Time up to which the member reports all writes as archived."""
    connection = http.client.HTTPConnection(MEMBER, timeout=60)
    connection.request("GET", "/metrics")
    lines = connection.getresponse().read().decode().splitlines()
    name = "stanchion_backup_archived_timestamp_seconds "
    return next(float(line.removeprefix(name)) for line in lines if line.startswith(name))


def put(number: int) -> None:
    """Writes one key."""
    key, value = (base64.b64encode(text.encode()).decode() for text in (f"key{number:05}", str(number)))
    call("/v3/kv/put", {"key": key, "value": value})


def keys() -> set[str]:
    """Reads all keys."""
    found = call("/v3/kv/range", {"key": "AA==", "range_end": "AA=="})
    return {base64.b64decode(pair["key"]).decode() for pair in found.get("kvs", [])}


def main() -> None:
    require_isolation()
    program, seed = sys.argv[1], int(os.environ.get("SEED", time.time()))
    print(f"s3: seed {seed}", flush=True)
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    faults = Faults(seed)
    server = make_server("127.0.0.1", 0, faults, threaded=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    connection = http.client.HTTPConnection("127.0.0.1", server.server_port)
    connection.request("PUT", "/archive")
    if connection.getresponse().status != 200:
        sys.exit("s3: the bucket cannot be created")

    place = "s3://archive/cluster"
    access = {
        "PATH": os.environ["PATH"],
        "AWS_ACCESS_KEY_ID": "dummy",
        "AWS_SECRET_ACCESS_KEY": "dummy",
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{server.server_port}",
    }
    with tempfile.TemporaryDirectory() as folder:

        def start(data_dir: str, *flags: str) -> subprocess.Popen[bytes]:
            arguments = [program, "--data-dir", data_dir, *flags]
            with Path(folder, f"{data_dir}.log").open("wb") as log:
                member = subprocess.Popen(arguments, cwd=folder, env=access, stderr=log)
            # Otherwise it would survive a failed test.
            atexit.register(member.kill)
            wait("a member", lambda: bool(call("/v3/maintenance/status", {})))
            return member

        def util(*arguments: str) -> str:
            command = [program, "util", *arguments, "--from", place]
            done = subprocess.run(command, cwd=folder, env=access, capture_output=True, text=True, check=False)
            if done.returncode != 0:
                log = Path(folder, "data.log").read_text()
                sys.exit(f"s3: {arguments}: {done.stderr}\n{log}")
            return done.stdout

        member = start("data", "--backup-to", place)
        wait("a base", lambda: "first_revision" in util("backup", "list", "-w", "json"))
        written: list[tuple[float, int]] = []
        slowest = 0.0
        # Some requests fail, then all of them, then none.
        for share, seconds in [(0.5, 8), (1.0, 6), (0.0, 0)]:
            faults.share = share
            end = time.time() + seconds
            while time.time() < end:
                begin = time.time()
                put(len(written))
                slowest = max(slowest, time.time() - begin)
                written.append((time.time(), len(written)))
                time.sleep(0.01)
        healed = time.time()
        wait("the archive after the faults", lambda: archived_until() >= healed)
        for _ in range(300):
            put(len(written))
            written.append((time.time(), len(written)))
            time.sleep(0.01)
        lost = time.time()
        member.kill()
        member.wait()

        print(util("backup", "verify").strip())
        util("restore", "--data-dir", "restored")
        member = start("restored")
        restored = keys()
        member.kill()
        member.wait()
    missing = [number for at, number in written if f"key{number:05}" not in restored and at < lost - PROMISE]
    if missing:
        sys.exit(f"s3: {len(missing)} writes are missing, the first one is {missing[0]}")
    if faults.failed < 3:
        sys.exit(f"s3: only {faults.failed} requests failed")
    late = sum(f"key{number:05}" not in restored for _, number in written)
    print(
        f"s3: {len(written)} writes, {late} of the last {PROMISE} s lost; {faults.failed} requests failed; "
        f"the slowest write took {slowest * 1000:.0f} ms"
    )


if __name__ == "__main__":
    main()
