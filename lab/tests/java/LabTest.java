import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import holdfast.lab.Cluster;
import holdfast.lab.Lab;
import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.lease.LeaseKeepAliveResponse;
import io.etcd.jetcd.support.Observers;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;

@Lab
class LabTest {
  static Client connect(Cluster etcd) {
    return Client.builder().endpoints(etcd.member("follower").endpoint()).build();
  }

  static long grant(Client client) {
    return client.getLeaseClient().grant(3600).join().getID();
  }

  @Test
  void holderDiesAndTheWaiterGetsTheLock(Cluster etcd) {
    etcd.kill("leader");
    var job = ByteSequence.from("job".getBytes());
    try (Client holder = connect(etcd)) {
      holder.getLockClient().lock(job, grant(holder)).join();
    }
    try (Client waiter = connect(etcd)) {
      long lease = grant(waiter);
      var lost = new CompletableFuture<Throwable>();
      var observer = Observers.<LeaseKeepAliveResponse>builder().onError(lost::complete).build();
      waiter.getLeaseClient().keepAlive(lease, observer);
      var locked = waiter.getLockClient().lock(job, lease);
      etcd.elapse(Duration.ofHours(2));
      assertTrue(locked.join().getKey().startsWith(job));
      etcd.expireLease(lease);
      assertTrue(lost.join().getMessage().contains("not found"));
    }
  }

  @Test
  @Lab(members = 5)
  void eachActionIsUnderstood(Cluster etcd) {
    assertEquals(5, etcd.endpoints().length);
    try (Client client = connect(etcd)) {
      etcd.freeze();
      etcd.save("start");
      etcd.expireLease(grant(client));
      etcd.revokeLease(grant(client));
      etcd.load("start");
      etcd.elapse(Duration.ofMillis(20));
      etcd.advance(Duration.ofMillis(20));
      etcd.unfreeze();
      etcd.compact();
      etcd.moveLeader("follower");
      etcd.closeConnections();
      etcd.loseReplies(1);
      etcd.slowDisk("n1", Duration.ofMillis(20));
      etcd.fillDisk("n1");
      etcd.pause("n2");
      etcd.isolate("n3");
      etcd.heal();
      etcd.restart("n1");
      etcd.dropQuorum();
      etcd.reset();
    }
    assertTrue(etcd.report().contains("20ms has passed"));
    var misspelt = assertThrows(IllegalArgumentException.class, () -> etcd.act("isolat n1"));
    assertTrue(misspelt.getMessage().contains("did you mean `isolate`"));
    etcd.close();
    var ended = assertThrows(UncheckedIOException.class, etcd::heal);
    assertTrue(ended.getMessage().contains("start a new one"));
  }

  @Test
  void ending(Cluster etcd) {
    etcd.kill("n2");
    if ("kill".equals(System.getenv("ENDING"))) {
      Runtime.getRuntime().halt(137);
    }
    assertNotEquals("fail", System.getenv("ENDING"));
  }
}
