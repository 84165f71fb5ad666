package holdfast.lab;

import com.google.gson.JsonObject;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.List;

/**
 * An etcd cluster with faults on demand and a clock that can be turned.
 *
 * <p>A member is "n1", "n2" and so on, "leader" or "follower". Each action returns what has
 * happened. It throws IllegalArgumentException if it is misspelt or impossible, and
 * UncheckedIOException if the lab has ended.
 */
public final class Cluster implements AutoCloseable {
  /** A member, with its URL for clients. */
  public record Member(String name, String endpoint) {}

  private final ControlPort port;
  private final String endpoints;
  private Runnable end;

  private Cluster(ControlPort port, String endpoints, Runnable end) {
    this.port = port;
    this.endpoints = endpoints;
    this.end = end;
  }

  /**
   * Starts an empty cluster of 1, 3 or 5 members, with flags of the server. It runs the program
   * holdfast, from the variable HOLDFAST or the PATH. If HOLDFAST_LAB is set, it uses that lab.
   */
  public static Cluster start(int members, String... flags) {
    var given = new ControlPort(System.getenv().getOrDefault("HOLDFAST_LAB", ""));
    if (given.url().isEmpty() || flags.length > 0) {
      return spawn(members, flags);
    }
    JsonObject state = given.call("/", null);
    if (!state.get("scenario").getAsString().isEmpty()) {
      // Its faults reach only the first cluster, so all tests share that one.
      return new Cluster(given, state.get("endpoints").getAsString(), () -> {});
    }
    JsonObject created = given.call("/new", "{\"members\": " + members + "}");
    var port = new ControlPort(created.get("lab").getAsString());
    return new Cluster(port, created.get("endpoints").getAsString(), () -> port.call("/do", "end"));
  }

  /** Starts a lab that ends when its standard input is closed, also if this process is killed. */
  private static Cluster spawn(int members, String... flags) {
    String program = System.getenv().getOrDefault("HOLDFAST", "");
    var builder = new ProcessBuilder(program.isEmpty() ? "holdfast" : program);
    builder.command().addAll(List.of("lab", "start", "--until-eof", "--members=" + members, "--"));
    builder.command().addAll(List.of(flags));
    var output = new StringBuilder();
    try {
      Process process = builder.redirectErrorStream(true).start();
      try (var lines = process.inputReader()) {
        String endpoints = "";
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
          output.append('\n').append(line);
          String value = line.substring(line.indexOf('=') + 1);
          if (line.startsWith("export ETCDCTL_ENDPOINTS=")) {
            endpoints = value;
          } else if (line.startsWith("export HOLDFAST_LAB=")) {
            Runnable end = () -> process.destroyForcibly().onExit().join();
            return new Cluster(new ControlPort(value), endpoints, end);
          }
        }
      }
    } catch (IOException error) {
      String remedy = "install Holdfast, or set HOLDFAST to the path of the program";
      throw new UncheckedIOException(error.getMessage() + "; " + remedy, error);
    }
    throw new IllegalStateException("the lab did not start:" + output);
  }

  @Override
  public void close() {
    try {
      end.run();
    } catch (UncheckedIOException ended) {
      // The cluster has ended already.
    }
    end = () -> {};
  }

  /** Returns the client URLs of all members. */
  public String[] endpoints() {
    return endpoints.split(",");
  }

  /** Finds a member. For "leader" and "follower", this waits for the end of an election. */
  public Member member(String member) {
    JsonObject found = port.call("/member", member);
    return new Member(found.get("name").getAsString(), found.get("endpoint").getAsString());
  }

  /** Returns the faults, elections and requests so far. */
  public String report() {
    return port.call("/report", null).get("report").getAsString();
  }

  /** Performs any action of {@code holdfast lab do}, such as "cut n1 n2". */
  public String act(String words) {
    return port.call("/do", words).get("done").getAsString();
  }

  /** Cuts a member off from all others. Clients still reach it. */
  public String isolate(String member) {
    return act("isolate " + member);
  }

  /** Cuts all members off from each other. */
  public String dropQuorum() {
    return act("drop quorum");
  }

  /** Stops a member at once, like SIGKILL. */
  public String kill(String member) {
    return act("kill " + member);
  }

  /** Starts a member with its data. */
  public String restart(String member) {
    return act("restart " + member);
  }

  /** Suspends a member like SIGSTOP, until the cluster is healed. */
  public String pause(String member) {
    return act("pause " + member);
  }

  /** Delays each write of a member. */
  public String slowDisk(String member, Duration duration) {
    return act("slow disk " + member + " " + duration.toMillis() + "ms");
  }

  /** Makes the writes of a member fail for lack of space. */
  public String fillDisk(String member) {
    return act("fill disk " + member);
  }

  /** Ends all faults, except that killed members stay down. */
  public String heal() {
    return act("heal");
  }

  /** Transfers leadership to a member. */
  public String moveLeader(String member) {
    return act("move leader " + member);
  }

  /** Removes all old revisions. */
  public String compact() {
    return act("compact");
  }

  /** Closes the connections of all clients. */
  public String closeConnections() {
    return act("close connections");
  }

  /** Applies the next writes, but closes their connections instead of replying. */
  public String loseReplies(int count) {
    return act("lose replies " + count);
  }

  /** Ends a lease, and notifies its holder at once. */
  public String expireLease(long lease) {
    return act("expire lease " + Long.toString(lease, 16));
  }

  /** Ends a lease. Its holder notices only at its next renewal. */
  public String revokeLease(long lease) {
    return act("revoke lease " + Long.toString(lease, 16));
  }

  /** Lets time pass. Abandoned leases end, and those of living clients stay. */
  public String elapse(Duration duration) {
    return act("elapse " + duration.toMillis() + "ms");
  }

  /** Lets time pass in which no client renews a lease. */
  public String advance(Duration duration) {
    return act("advance " + duration.toMillis() + "ms");
  }

  /** Stops the clock, so that nothing expires. */
  public String freeze() {
    return act("freeze");
  }

  /** Starts the clock again. */
  public String unfreeze() {
    return act("run");
  }

  /** Saves a copy of all keys, leases, users and roles. */
  public String save(String name) {
    return act("save " + name);
  }

  /** Restores a saved copy. */
  public String load(String name) {
    return act("load " + name);
  }

  /** Ends all faults, restarts all members, and deletes everything. */
  public String reset() {
    return act("reset");
  }
}
