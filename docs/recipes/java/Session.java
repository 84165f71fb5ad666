import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/** A lease that is kept alive. Once it is lost, the keys attached to it may be deleted at any moment. */
final class Session implements AutoCloseable {
    private static final long TTL_S = 60;
    final String lease;
    private final long ttl = TimeUnit.SECONDS.toNanos(TTL_S);
    private final CountDownLatch lost = new CountDownLatch(1);

    Session() {
        long sent = System.nanoTime();
        lease = Etcd.field(Etcd.call("lease/grant", "{\"TTL\":" + TTL_S + "}"), "ID");
        var renewing = new Thread(() -> renew(sent + ttl));
        renewing.setDaemon(true);
        renewing.start();
    }

    private void renew(long end) {
        try {
            while (!lost.await(ttl / 20, TimeUnit.NANOSECONDS) && end - System.nanoTime() > 0) {
                long sent = System.nanoTime();
                try {
                    var left = Duration.ofNanos(end - sent);
                    String response = Etcd.call("lease/keepalive", "{\"ID\":" + lease + "}", left);
                    String seconds = Etcd.field(response, "TTL");
                    end = sent + (seconds.isEmpty() ? 0 : TimeUnit.SECONDS.toNanos(Long.parseLong(seconds)));
                } catch (IOException failed) {
                    // Tries again until the lease expires.
                }
            }
        } catch (InterruptedException interrupted) {
            // Without renewal the lease expires.
        }
        lost.countDown();
    }

    boolean isLost() {
        return lost.getCount() == 0;
    }

    @Override
    public void close() {
        lost.countDown();
        Etcd.call("lease/revoke", "{\"ID\":" + lease + "}");
    }
}
