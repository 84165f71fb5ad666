// etcd's robustness tests for servers without etcd's log files. Traffic, faults, model and checks are etcd's own.
package robustness

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
	"golang.org/x/sync/errgroup"

	"go.etcd.io/etcd/tests/v3/framework"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

// Timeout for the check of a history.
const checkTimeout = 4 * time.Minute

var loads = []struct {
	name string
	load traffic.Traffic
}{
	{"Put", traffic.EtcdPut},
	{"Delete", traffic.EtcdDelete},
	{"Lease", traffic.EtcdPutDeleteLease},
	{"Kubernetes", traffic.Kubernetes},
}

// The minimum rate is low, so that slow machines pass.
var withoutCompactions = traffic.Profile{
	KeyValue: &traffic.KeyValue{
		MinimalQPS:                     10,
		MaximalQPS:                     200,
		BurstableQPS:                   200,
		MemberClientCount:              6,
		ClusterClientCount:             2,
		MaxNonUniqueRequestConcurrency: 3,
	},
	Watch: &traffic.WatchDefault,
}

func TestMain(m *testing.M) { framework.E2eTestRunner.TestMain(m) }

func TestRobustnessOneMemberKilled(t *testing.T) { underLoad(t, 1, failpoint.KillFailpoint) }

func TestRobustnessKill(t *testing.T) { underLoad(t, 3, failpoint.KillFailpoint) }

func TestRobustnessCutOff(t *testing.T) { underLoad(t, 3, failpoint.BlackholePeerNetwork) }

func TestRobustnessCutOffUntilSnapshot(t *testing.T) {
	// The fault blocks only the connections to a member. After these timeouts, Holdfast uses those from the member
	// instead, so with their defaults it catches up before a slow machine has made it lag enough.
	t.Setenv("ETCD_RAFT_READ_TIMEOUT", "30s")
	t.Setenv("ETCD_RAFT_WRITE_TIMEOUT", "30s")
	underLoad(t, 3, failpoint.BlackholeUntilSnapshot)
}

func TestRobustnessDelay(t *testing.T) { underLoad(t, 3, failpoint.DelayPeerNetwork) }

func underLoad(t *testing.T, members int, fault failpoint.Failpoint) {
	framework.E2eTestRunner.BeforeTest(t)
	profile := withoutCompactions
	// Some watcher must see each revision. A single member could compact one before its watchers have reconnected.
	if members > 1 {
		profile.Compaction = &traffic.CompactionDefault
	}
	for _, each := range loads {
		t.Run(each.name, func(t *testing.T) {
			lg := zaptest.NewLogger(t, zaptest.Level(zap.InfoLevel))
			cluster, err := e2e.NewEtcdProcessCluster(t.Context(), t,
				e2e.WithClusterSize(members),
				e2e.WithIsPeerTLS(members > 1),
				e2e.WithPeerProxy(members > 1),
				e2e.WithSnapshotCount(50),
				e2e.WithSnapshotCatchUpEntries(100),
				e2e.WithWatchProcessNotifyInterval(100*time.Millisecond))
			require.NoError(t, err)
			defer cluster.Close()
			require.NoError(t, failpoint.Validate(cluster, fault, profile))
			history := run(t, lg, cluster, fault, profile, each.load)
			persisted, err := persistedRequests(history)
			require.NoError(t, err)
			config := validate.Config{ExpectRevisionUnique: each.load.ExpectUniqueRevision()}
			result := validate.ValidateAndReturnVisualize(lg, config, history, persisted, checkTimeout)
			require.NoError(t, result.Error())
			require.Equal(t, validate.Success, result.Watch.Status)
			require.Equal(t, validate.Success, result.Serializable.Status)
			t.Logf("%d requests persisted, all checks passed", len(persisted))
		})
	}
}

// run returns what clients and watchers observed before, during and after the fault.
func run(t *testing.T, lg *zap.Logger, cluster *e2e.EtcdProcessCluster, fault failpoint.Failpoint, profile traffic.Profile, load traffic.Traffic) []report.ClientReport {
	var group errgroup.Group
	start, ids := time.Now(), identity.NewIDProvider()
	writers, watchers := client.NewSet(ids, start), client.NewSet(ids, start)
	defer writers.Close()
	defer watchers.Close()
	injected, last := make(chan report.FailpointInjection, 1), make(chan int64, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	group.Go(func() error {
		defer close(injected)
		time.Sleep(time.Second)
		found, err := failpoint.Inject(ctx, t, lg, cluster, fault, start, ids)
		if err != nil {
			cancel()
			return err
		}
		time.Sleep(time.Second)
		injected <- found.FailpointInjection
		return nil
	})
	group.Go(func() error {
		defer close(last)
		seen := traffic.SimulateTraffic(ctx, t, lg, cluster, profile, load, injected, writers)
		last <- report.OperationsMaxRevision(seen)
		return nil
	})
	group.Go(func() error {
		return client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: lg, Endpoints: cluster.EndpointsGRPC(), MaxRevisionChan: last, ClientSet: watchers,
		})
	})
	require.NoError(t, group.Wait())
	require.NoError(t, client.CheckEndOfTestHashKV(t.Context(), cluster))
	return append(writers.Reports(), watchers.Reports()...)
}
