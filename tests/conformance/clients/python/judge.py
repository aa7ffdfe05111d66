"""Tests Python's etcd3 (gRPC) and etcd3gw (JSON) with one server. Prints one line for each successful part."""

import base64
import queue
import sys
import threading

import etcd3
import etcd3gw

host, port = sys.argv[1].split(":")


def grpc():
    client = etcd3.client(host=host, port=int(port), timeout=120)
    client.put("py/a", "1")
    value, meta = client.get("py/a")
    assert value == b"1" and meta.version == 1, (value, meta)
    client.put("py/b", "2")
    assert [v for v, _ in client.get_prefix("py/", sort_order="descend", sort_target="key")] == [b"2", b"1"]
    assert client.get("py/none") == (None, None)
    assert client.put_if_not_exists("py/a", "x") is False
    assert client.replace("py/a", "1", "3") is True
    assert client.delete_prefix("py/").deleted == 2
    print("python etcd3: put, get, delete")

    ok, answers = client.transaction(
        compare=[client.transactions.version("py/t") == 0],
        success=[client.transactions.put("py/t", "1"), client.transactions.get("py/t")],
        failure=[],
    )
    assert ok and answers[1][0][0] == b"1", answers
    ok, _ = client.transaction(compare=[client.transactions.value("py/t") > "5"], success=[], failure=[])
    assert not ok
    print("python etcd3: transaction")

    lease = client.lease(60)
    client.put("py/l", "v", lease=lease)
    assert list(lease.refresh())[0].TTL == 60
    assert lease.granted_ttl == 60 and lease.keys == [b"py/l"], lease.keys
    lease.revoke()
    assert client.get("py/l") == (None, None)
    print("python etcd3: lease")

    events, cancel = client.watch_prefix("py/w")
    threading.Timer(0.2, lambda: [client.put("py/w1", "1"), client.delete("py/w1")]).start()
    first, second = next(events), next(events)
    assert isinstance(first, etcd3.events.PutEvent) and first.value == b"1"
    assert isinstance(second, etcd3.events.DeleteEvent) and second.key == b"py/w1"
    cancel()
    print("python etcd3: watch")

    with client.lock("py-lock", ttl=120) as lock:
        assert lock.is_acquired()
        assert not client.lock("py-lock", ttl=120).acquire(timeout=0.5)
    assert not lock.is_acquired()
    print("python etcd3: lock")

    assert client.status().version
    assert len(list(client.members)) == 1
    assert list(client.list_alarms()) == []
    client.compact(client.put("py/c", "v").header.revision)
    with open(sys.argv[2], "wb") as snapshot:
        client.snapshot(snapshot)
    client.defragment()
    print("python etcd3: status, members, alarms, compaction, snapshot, defragmentation")


def gateway():
    client = etcd3gw.client(host=host, port=int(port), api_path="/v3/")
    assert client.put("gw/a", "1") is True
    assert client.get("gw/a") == [b"1"]
    client.put("gw/b", "2")
    assert [v for v, _ in client.get_prefix("gw/", sort_order="descend", sort_target="key")] == [b"2", b"1"]
    assert client.create("gw/a", "x") is False
    assert client.replace("gw/a", "1", "3") is True
    assert client.delete_prefix("gw/") is True
    print("python etcd3gw: put, get, delete")

    txn = {
        "compare": [{"key": base64.b64encode(b"gw/t").decode(), "result": "EQUAL", "target": "VERSION", "version": 0}],
        "success": [{"request_put": {"key": base64.b64encode(b"gw/t").decode(), "value": ""}}],
    }
    assert client.transaction(txn)["succeeded"] is True
    print("python etcd3gw: transaction")

    lease = client.lease(60)
    client.put("gw/l", "v", lease=lease)
    assert lease.refresh() == 60
    assert lease.keys() == [b"gw/l"]
    assert lease.revoke() is True
    assert client.get("gw/l") == []
    print("python etcd3gw: lease")

    # The call may return before the watch exists, so the watch starts at the next revision.
    events, cancel = client.watch_prefix("gw/w", start_revision=int(client.status()["header"]["revision"]) + 1)
    threading.Timer(0.3, lambda: [client.put("gw/w1", "1"), client.delete("gw/w1")]).start()
    first, second = next(events), next(events)
    assert first["kv"]["key"] == b"gw/w1" and second["type"] == "DELETE", (first, second)
    cancel()
    print("python etcd3gw: watch")

    with client.lock("gw-lock", ttl=120) as lock:
        assert lock.is_acquired()
        assert client.lock("gw-lock", ttl=120).acquire() is False
    print("python etcd3gw: lock")

    assert client.status()["version"]
    assert len(client.members()) == 1
    print("python etcd3gw: status, members")


def main():
    # A part that hangs must fail.
    failures = queue.Queue()

    def run():
        try:
            grpc()
            gateway()
        except BaseException as failure:  # noqa: BLE001: whatever it is, the judge must see it
            failures.put(failure)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    thread.join(300)
    if thread.is_alive():
        raise TimeoutError("not done after 300 s")
    if not failures.empty():
        raise failures.get()


main()
