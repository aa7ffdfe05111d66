"""Tests python-etcd, which uses the v2 API, with one server. Prints one line for each successful part."""

import sys
import threading
import time

import etcd

host, port = sys.argv[1].split(":")
client = etcd.Client(host=host, port=int(port), allow_reconnect=True, read_timeout=60)


def keys() -> None:
    assert client.write("/py/a", "1").newKey
    assert client.read("/py/a").value == "1"
    client.write("/py/dir", None, dir=True)
    assert sorted(child.key for child in client.read("/py", recursive=True, sorted=True).children) == [
        "/py/a",
        "/py/dir",
    ]
    try:
        client.write("/py/a", "2", prevValue="9")
    except etcd.EtcdCompareFailed:
        pass
    else:
        raise AssertionError("the old value differs")
    node = client.test_and_set("/py/a", "3", "1")
    node.value = "4"
    assert client.update(node).value == "4"
    try:
        client.write("/py/a", "5", prevExist=False)
    except etcd.EtcdAlreadyExist:
        pass
    else:
        raise AssertionError("the key exists")
    first = client.write("/py/queue", "x", append=True)
    second = client.write("/py/queue", "y", append=True)
    assert first.key < second.key, (first, second)
    client.delete("/py", recursive=True)
    assert "/py" not in client
    print("python-etcd: keys, directories and conditions")


def expiry() -> None:
    client.write("/py/ttl", "1", ttl=1)
    client.write("/py/kept", "1", ttl=1)
    client.refresh("/py/kept", ttl=600)
    event = client.watch("/py/ttl", timeout=60)
    assert event.action == "expire", event
    assert client.read("/py/kept").ttl > 500
    print("python-etcd: TTL, refresh and a watcher")


def watchers() -> None:
    index = client.write("/py/w", "0").modifiedIndex
    threading.Timer(0.2, lambda: [client.write("/py/w/x", i) for i in range(3)]).start()
    client.delete("/py/w")
    values = []
    for event in client.eternal_watch("/py/w", index=index + 2, recursive=True):
        values.append(event.value)
        if len(values) == 3:
            break
    assert values == ["0", "1", "2"], values
    print("python-etcd: all events of a directory")


def locks() -> None:
    first, second = etcd.Lock(client, "py"), etcd.Lock(client, "py")
    assert first.acquire(blocking=True, lock_ttl=600)
    assert not second.acquire(blocking=False)
    threading.Timer(0.2, first.release).start()
    began = time.monotonic()
    assert second.acquire(blocking=True, lock_ttl=600, timeout=60)
    assert time.monotonic() - began >= 0.1
    second.release()
    print("python-etcd: locks")


def cluster() -> None:
    assert client.machines and client.members
    assert client.leader["name"] == "judge", client.leader
    assert client.stats["name"] == "judge"
    assert client.store_stats["setsSuccess"] > 0
    assert client.leader_stats["followers"] == {}
    print("python-etcd: members and statistics")


keys()
expiry()
watchers()
locks()
cluster()
