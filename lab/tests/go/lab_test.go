package project

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/lab"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func connect(t *testing.T, etcd *lab.Cluster) *clientv3.Client {
	client := must(clientv3.NewFromURL(etcd.Member(lab.Follower).Endpoint))
	t.Cleanup(func() { client.Close() })
	return client
}

func TestHolderDiesAndTheWaiterGetsTheLock(t *testing.T) {
	etcd := lab.Start(t)
	etcd.Kill(lab.Leader)
	holder := must(concurrency.NewSession(connect(t, etcd), concurrency.WithTTL(3600)))
	waiter := must(concurrency.NewSession(connect(t, etcd), concurrency.WithTTL(3600)))
	if err := concurrency.NewMutex(holder, "job").Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	locked := make(chan error)
	go func() { locked <- concurrency.NewMutex(waiter, "job").Lock(t.Context()) }()
	holder.Client().Close()
	etcd.Elapse(2 * time.Hour)
	if err := <-locked; err != nil {
		t.Fatal(err)
	}
	etcd.ExpireLease(int64(waiter.Lease()))
	<-waiter.Done()
}

func TestEachActionIsUnderstood(t *testing.T) {
	etcd := lab.StartWith(t, 5)
	client := connect(t, etcd)
	grant := func() int64 { return int64(must(client.Grant(t.Context(), 60)).ID) }
	etcd.Freeze()
	etcd.Save("start")
	etcd.ExpireLease(grant())
	etcd.RevokeLease(grant())
	etcd.Load("start")
	etcd.Elapse(20 * time.Millisecond)
	etcd.Advance(20 * time.Millisecond)
	etcd.Unfreeze()
	etcd.Compact()
	etcd.MoveLeader("follower")
	etcd.CloseConnections()
	etcd.LoseReplies(1)
	etcd.SlowDisk("n1", 20*time.Millisecond)
	etcd.FillDisk("n1")
	etcd.Pause("n2")
	etcd.Isolate("n3")
	etcd.Heal()
	etcd.Restart("n1")
	etcd.DropQuorum()
	etcd.Reset()
	if report := must(etcd.Report()); len(etcd.Endpoints) != 5 || !strings.Contains(report, "20ms has passed") {
		t.Error(etcd.Endpoints, report)
	}
	if _, err := etcd.Act("isolat n1"); !strings.Contains(err.Error(), "did you mean `isolate`") {
		t.Error(err)
	}
	t.Run("short", func(t *testing.T) { etcd = lab.Start(t) })
	if _, err := etcd.Act("heal"); !strings.Contains(err.Error(), "start a new one") {
		t.Error(err)
	}
}

func TestEnding(t *testing.T) {
	lab.Start(t).Kill("n2")
	switch os.Getenv("ENDING") {
	case "kill":
		t.Fatal(syscall.Kill(os.Getpid(), syscall.SIGKILL))
	case "fail":
		t.Fail()
	}
}
