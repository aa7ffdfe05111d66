import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.Lease;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.kv.GetResponse;
import io.etcd.jetcd.kv.TxnResponse;
import io.etcd.jetcd.lease.LeaseKeepAliveResponse;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.DeleteOption;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.LeaseOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.watch.WatchEvent;
import io.grpc.stub.StreamObserver;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** Tests jetcd with one server: pairs, transactions, leases, a watch, a lock and an election. Prints one line for each. */
public final class Judge {
    private static ByteSequence bytes(String text) {
        return ByteSequence.from(text, UTF_8);
    }

    private static void expect(boolean holds, String what) {
        if (!holds) {
            throw new IllegalStateException(what);
        }
    }

    public static void main(String[] args) throws Exception {
        try (Client client = Client.builder().endpoints("http://" + args[0]).build()) {
            pairs(client.getKVClient());
            transactions(client.getKVClient());
            leases(client);
            watch(client);
            lock(client);
            election(client);
            cluster(client);
        }
        System.exit(0);
    }

    private static void pairs(KV kv) throws Exception {
        kv.put(bytes("java/a"), bytes("1")).get();
        var put = kv.put(bytes("java/a"), bytes("2"), PutOption.builder().withPrevKV().build()).get();
        expect(put.getPrevKv().getValue().toString(UTF_8).equals("1"), "previous value");
        kv.put(bytes("java/b"), bytes("3")).get();
        GetResponse got = kv.get(bytes("java/"), GetOption.builder().isPrefix(true)
            .withSortField(GetOption.SortTarget.VALUE).withSortOrder(GetOption.SortOrder.DESCEND).build()).get();
        expect(got.getCount() == 2 && got.getKvs().get(0).getKey().toString(UTF_8).equals("java/b"), "sorted range");
        long past = got.getHeader().getRevision() - 1;
        expect(kv.get(bytes("java/a"), GetOption.builder().withRevision(past).build()).get().getCount() == 1, "past revision");
        var deleted = kv.delete(bytes("java/"), DeleteOption.builder().isPrefix(true).withPrevKV(true).build()).get();
        expect(deleted.getDeleted() == 2 && deleted.getPrevKvs().size() == 2, "delete");
        try {
            kv.put(ByteSequence.EMPTY, bytes("v")).get();
            expect(false, "an empty key");
        } catch (java.util.concurrent.ExecutionException refused) {
            expect(refused.getMessage().contains("key is not provided"), refused.getMessage());
        }
        System.out.println("java: put, get, delete");
    }

    private static void transactions(KV kv) throws Exception {
        TxnResponse txn = kv.txn()
            .If(new Cmp(bytes("java/t"), Cmp.Op.EQUAL, CmpTarget.version(0)))
            .Then(Op.put(bytes("java/t"), bytes("1"), PutOption.DEFAULT))
            .Else(Op.get(bytes("java/t"), GetOption.DEFAULT)).commit().get();
        expect(txn.isSucceeded() && txn.getPutResponses().size() == 1, "first transaction");
        txn = kv.txn()
            .If(new Cmp(bytes("java/t"), Cmp.Op.GREATER, CmpTarget.value(bytes("5"))))
            .Else(Op.get(bytes("java/t"), GetOption.DEFAULT)).commit().get();
        expect(!txn.isSucceeded() && txn.getGetResponses().get(0).getCount() == 1, "second transaction");
        System.out.println("java: transaction");
    }

    private static void leases(Client client) throws Exception {
        Lease leases = client.getLeaseClient();
        long id = leases.grant(600).get().getID();
        client.getKVClient().put(bytes("java/l"), bytes("v"), PutOption.builder().withLeaseId(id).build()).get();
        expect(leases.keepAliveOnce(id).get().getTTL() == 600, "renewed once");
        CountDownLatch renewed = new CountDownLatch(1);
        try (var stream = leases.keepAlive(id, new StreamObserver<LeaseKeepAliveResponse>() {
            @Override public void onNext(LeaseKeepAliveResponse answer) {
                renewed.countDown();
            }
            @Override public void onError(Throwable error) { }
            @Override public void onCompleted() { }
        })) {
            expect(renewed.await(120, TimeUnit.SECONDS), "keep-alive");
        }
        var left = leases.timeToLive(id, LeaseOption.builder().withAttachedKeys().build()).get();
        expect(left.getGrantedTTL() == 600 && left.getKeys().size() == 1, "time to live");
        leases.revoke(id).get();
        expect(client.getKVClient().get(bytes("java/l")).get().getCount() == 0, "revoked lease");
        System.out.println("java: lease");
    }

    private static void watch(Client client) throws Exception {
        KV kv = client.getKVClient();
        long from = kv.put(bytes("java/w"), bytes("0")).get().getHeader().getRevision();
        BlockingQueue<WatchEvent> events = new LinkedBlockingQueue<>();
        var options = WatchOption.builder().withRevision(from).withPrevKV(true).build();
        try (Watch.Watcher watcher = client.getWatchClient().watch(bytes("java/w"), options, answer -> events.addAll(answer.getEvents()))) {
            kv.put(bytes("java/w"), bytes("1")).get();
            kv.delete(bytes("java/w")).get();
            for (int i = 0; i < 3; i++) {
                WatchEvent event = events.poll(120, TimeUnit.SECONDS);
                expect(event != null && event.getKeyValue().getModRevision() == from + i, "event " + i);
                expect((event.getEventType() == WatchEvent.EventType.DELETE) == (i == 2), "type of event " + i);
            }
        }
        System.out.println("java: watch");
    }

    private static void lock(Client client) throws Exception {
        long one = client.getLeaseClient().grant(600).get().getID();
        long two = client.getLeaseClient().grant(600).get().getID();
        var lock = client.getLockClient();
        ByteSequence held = lock.lock(bytes("java-lock"), one).get().getKey();
        var waits = lock.lock(bytes("java-lock"), two);
        Thread.sleep(300);
        expect(!waits.isDone(), "a second holder");
        lock.unlock(held).get();
        lock.unlock(waits.get(120, TimeUnit.SECONDS).getKey()).get();
        System.out.println("java: lock");
    }

    private static void election(Client client) throws Exception {
        long lease = client.getLeaseClient().grant(600).get().getID();
        var election = client.getElectionClient();
        var leader = election.campaign(bytes("java-election"), lease, bytes("first")).get().getLeader();
        election.proclaim(leader, bytes("second")).get();
        expect(election.leader(bytes("java-election")).get().getKv().getValue().toString(UTF_8).equals("second"), "leader");
        election.resign(leader).get();
        System.out.println("java: election");
    }

    private static void cluster(Client client) throws Exception {
        var members = client.getClusterClient().listMember().get().getMembers();
        expect(members.size() == 1, "members");
        expect(client.getMaintenanceClient().listAlarms().get().getAlarms().isEmpty(), "alarms");
        client.getKVClient().compact(client.getKVClient().get(bytes("x")).get().getHeader().getRevision()).get();
        System.out.println("java: members, alarms, compaction");
    }
}
