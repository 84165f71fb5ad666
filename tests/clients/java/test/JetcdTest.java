import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.auth.Permission;
import io.etcd.jetcd.common.exception.CompactedException;
import io.etcd.jetcd.election.NoLeaderException;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.watch.WatchEvent;
import java.io.ByteArrayOutputStream;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Uses each service through jetcd, which does not publish its own tests. */
@Timeout(60)
class JetcdTest {
  private static final String ENDPOINT = "http://127.0.0.1:2379";

  private final Client client = connection().build();
  private final KV kv = client.getKVClient();

  @AfterEach
  void close() {
    client.close();
  }

  @Test
  void rangeIsSortedAndLimited() throws Exception {
    for (var name : List.of("a", "b", "c")) {
      put("range/" + name, name);
    }
    var option = GetOption.builder().isPrefix(true).withLimit(2);
    option.withSortOrder(GetOption.SortOrder.DESCEND);
    var response = kv.get(bytes("range/"), option.build()).get();
    var values = response.getKvs().stream().map(KeyValue::getValue).toList();
    assertEquals(List.of(bytes("c"), bytes("b")), values);
    assertEquals(3, response.getCount());
  }

  @Test
  void transactionCreatesKeyOnce() throws Exception {
    var isMissing = new Cmp(bytes("txn"), Cmp.Op.EQUAL, CmpTarget.version(0));
    var create = Op.put(bytes("txn"), bytes("v"), PutOption.DEFAULT);
    assertTrue(kv.txn().If(isMissing).Then(create).commit().get().isSucceeded());
    assertFalse(kv.txn().If(isMissing).Then(create).commit().get().isSucceeded());
  }

  @Test
  void watchSeesExpiryOfLease() throws Exception {
    long lease = grant(3);
    assertEquals(3, client.getLeaseClient().keepAliveOnce(lease).get().getTTL());
    var option = PutOption.builder().withLeaseId(lease).build();
    long revision = kv.put(bytes("leased"), bytes("v"), option).get().getHeader().getRevision();
    BlockingQueue<WatchEvent> events = new LinkedBlockingQueue<>();
    watch("leased", revision, Watch.listener(response -> events.addAll(response.getEvents())));
    assertEquals(lease, events.take().getKeyValue().getLease());
    assertEquals(WatchEvent.EventType.DELETE, events.take().getEventType());
  }

  @Test
  void watchReportsCompaction() throws Exception {
    long first = put("compacted", "1");
    long second = put("compacted", "2");
    kv.compact(second).get();
    var error = new CompletableFuture<Throwable>();
    watch("compacted", first, Watch.listener(response -> {}, cause -> error.complete(cause)));
    var compacted = assertInstanceOf(CompactedException.class, error.get());
    assertEquals(second, compacted.getCompactedRevision());
  }

  @Test
  void lockPassesToWaiterWhenItsLeaseEnds() throws Exception {
    long lease = grant(60);
    client.getLockClient().lock(bytes("lock"), lease).get();
    var waiter = client.getLockClient().lock(bytes("lock"), grant(60));
    var count = GetOption.builder().isPrefix(true).withCountOnly(true).build();
    while (kv.get(bytes("lock/"), count).get().getCount() < 2) {
      Thread.sleep(10);
    }
    assertFalse(waiter.isDone());
    client.getLeaseClient().revoke(lease).get();
    assertEquals(1, kv.get(waiter.get().getKey()).get().getCount());
  }

  @Test
  void leaderProclaimsAndResigns() throws Exception {
    var election = client.getElectionClient();
    var leader = election.campaign(bytes("election"), grant(60), bytes("1")).get().getLeader();
    election.proclaim(leader, bytes("2")).get();
    assertEquals(bytes("2"), election.leader(bytes("election")).get().getKv().getValue());
    election.resign(leader).get();
    assertInstanceOf(NoLeaderException.class, errorOf(election.leader(bytes("election"))));
  }

  @Test
  void leaderIsListedAndSnapshotHasKeys() throws Exception {
    var maintenance = client.getMaintenanceClient();
    long leader = maintenance.statusMember(ENDPOINT).get().getLeader();
    var members = client.getClusterClient().listMember().get().getMembers();
    assertTrue(members.stream().anyMatch(member -> member.getId() == leader));
    put("snapshot", "a saved value");
    var snapshot = new ByteArrayOutputStream();
    maintenance.snapshot(snapshot).get();
    assertTrue(snapshot.toString(UTF_8).contains("a saved value"));
  }

  @Test
  void userWritesOnlyGrantedKeys() throws Exception {
    var auth = client.getAuthClient();
    for (var name : List.of(bytes("root"), bytes("ann"))) {
      auth.userAdd(name, name).get();
      auth.roleAdd(name).get();
      auth.userGrantRole(name, name).get();
    }
    auth.roleGrantPermission(bytes("ann"), bytes("a"), bytes("b"), Permission.Type.WRITE).get();
    auth.authEnable().get();
    try (var ann = logIn("ann")) {
      ann.getKVClient().put(bytes("a"), bytes("v")).get();
      var refusal = errorOf(ann.getKVClient().put(bytes("b"), bytes("v")));
      assertTrue(refusal.getMessage().contains("permission denied"), refusal.toString());
    } finally {
      try (var root = logIn("root")) {
        root.getAuthClient().authDisable().get();
      }
    }
  }

  private long put(String key, String value) throws Exception {
    return kv.put(bytes(key), bytes(value)).get().getHeader().getRevision();
  }

  private long grant(long ttl) throws Exception {
    return client.getLeaseClient().grant(ttl).get().getID();
  }

  private void watch(String key, long revision, Watch.Listener listener) {
    var option = WatchOption.builder().withRevision(revision).build();
    client.getWatchClient().watch(bytes(key), option, listener);
  }

  private static ClientBuilder connection() {
    return Client.builder().endpoints(ENDPOINT);
  }

  private static Client logIn(String name) {
    return connection().user(bytes(name)).password(bytes(name)).build();
  }

  private static Throwable errorOf(Future<?> call) {
    return assertThrows(ExecutionException.class, call::get).getCause();
  }

  private static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }
}
