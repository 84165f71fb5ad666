// The tests of etcd's client for Go embed their servers. ../assemble adds this file to a copy of their framework, so
// that each member is a process of the program in SERVER_PROGRAM instead.

package integration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
)

const pollInterval = 5 * time.Millisecond

// Process has the methods of an embedded server that the framework calls.
type Process struct {
	Cfg     config.ServerConfig
	member  *Member
	command *exec.Cmd
	ended   chan struct{}
	// The members whose connections to this one are cut.
	cut sync.Map
}

// The member id of each process id.
var memberIDs sync.Map

// Launch returns when the process accepts connections.
func (m *Member) Launch() (err error) {
	// The framework has two sockets for clients, and the process has one.
	socket, alias := m.ClientURLs[0].Host, m.GRPCListener.Addr().String()
	if err := errors.Join(m.ClientListeners[0].Close(), m.GRPCListener.Close(), os.Symlink(socket, alias)); err != nil {
		return err
	}
	p := &Process{Cfg: m.ServerConfig, member: m, ended: make(chan struct{})}
	p.command = exec.Command(os.Getenv("SERVER_PROGRAM"), m.flags()...)
	p.command.Env = []string{}
	p.command.Stderr = os.Stderr
	if err := p.command.Start(); err != nil {
		return err
	}
	go func() {
		p.command.Wait()
		close(p.ended)
	}()
	peers := m.PeerListeners[0]
	go p.relayPeers(peers)
	m.Server = p
	m.ServerClosers = []func(){func() { peers.Close() }, func() { os.Remove(alias) }}
	// Otherwise the framework would examine etcd's files after the stop.
	m.Closed = true
	for !accepts(socket) {
		select {
		case <-p.ended:
			return fmt.Errorf("%s has ended: %v", m.Name, p.command.ProcessState)
		case <-time.After(pollInterval):
		}
	}
	if m.Client == nil {
		m.Client, err = NewClientV3(m)
	}
	return err
}

func accepts(socket string) bool {
	connection, err := net.Dial("unix", socket)
	return err == nil && connection.Close() == nil
}

// peerSocket is where the process listens, behind the framework's socket for peers.
func (m *Member) peerSocket() string { return m.PeerURLs[0].Host + "0" }

func (m *Member) flags() (flags []string) {
	values := map[string]any{
		"name":                           m.Name,
		"data-dir":                       m.DataDir,
		"listen-client-urls":             m.ClientURLs,
		"advertise-client-urls":          m.ClientURLs,
		"listen-peer-urls":               m.PeerURLs[0].Scheme + "://" + m.peerSocket(),
		"initial-advertise-peer-urls":    m.PeerURLs,
		"initial-cluster":                m.InitialPeerURLsMap,
		"heartbeat-interval":             m.TickMs,
		"election-timeout":               m.TickMs * uint(m.ElectionTicks),
		"quota-backend-bytes":            m.QuotaBackendBytes,
		"max-request-bytes":              m.MaxRequestBytes,
		"max-learners":                   m.MaxLearners,
		"snapshot-count":                 m.SnapshotCount,
		"snapshot-catchup-entries":       m.SnapshotCatchUpEntries,
		"bcrypt-cost":                    m.BcryptCost,
		"strict-reconfig-check":          m.StrictReconfigCheck,
		"watch-progress-notify-interval": cmp.Or(m.WatchProgressNotifyInterval, v3rpc.GetProgressReportInterval()),
	}
	if !m.NewCluster {
		values["initial-cluster-state"] = "existing"
	}
	for prefix, tls := range map[string]*transport.TLSInfo{"": m.ClientTLSInfo, "peer-": m.PeerTLSInfo} {
		if tls != nil {
			values[prefix+"cert-file"] = tls.CertFile
			values[prefix+"key-file"] = tls.KeyFile
			values[prefix+"trusted-ca-file"] = tls.TrustedCAFile
		}
	}
	for name, value := range values {
		flags = append(flags, fmt.Sprintf("--%s=%v", name, value))
	}
	return flags
}

func (p *Process) relayPeers(listener net.Listener) {
	for {
		peer, err := listener.Accept()
		if err != nil {
			return
		}
		own, err := net.Dial("unix", p.member.peerSocket())
		if err != nil {
			peer.Close()
			continue
		}
		pid := peerPID(peer)
		go p.relay(pid, peer, own)
		go p.relay(pid, own, peer)
	}
}

func peerPID(connection net.Conn) (pid int) {
	must(connection.(*net.UnixConn).SyscallConn()).Control(func(fd uintptr) {
		pid = int(must(syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)).Pid)
	})
	return pid
}

// relay copies bytes until the connection ends, or the peer with this process id is cut off.
func (p *Process) relay(pid int, from io.Reader, to io.WriteCloser) {
	defer to.Close()
	buffer := make([]byte, 64<<10)
	for {
		count, err := from.Read(buffer)
		id, _ := memberIDs.Load(pid)
		if _, isCut := p.cut.Load(id); isCut || err != nil {
			return
		}
		if _, err := to.Write(buffer[:count]); err != nil {
			return
		}
	}
}

// status waits until the member serves clients.
func (p *Process) status() *clientv3.StatusResponse {
	client := must(NewClientV3(p.member))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), RequestTimeout)
	defer cancel()
	return must(client.Status(ctx, p.member.GRPCURL))
}

func (p *Process) MemberID() types.ID {
	id, isKnown := memberIDs.Load(p.command.Process.Pid)
	if !isKnown {
		id = types.ID(p.status().Header.MemberId)
		memberIDs.Store(p.command.Process.Pid, id)
	}
	return id.(types.ID)
}

func (p *Process) ReadyNotify() <-chan struct{} {
	p.status()
	ready := make(chan struct{})
	close(ready)
	return ready
}

func (p *Process) HardStop() {
	p.command.Process.Kill()
	<-p.ended
}

func (p *Process) StopNotify() <-chan struct{} { return p.ended }
func (p *Process) Lead() uint64                { return p.status().Leader }
func (p *Process) Leader() types.ID            { return types.ID(p.Lead()) }
func (p *Process) ClusterVersion() *string     { return &p.status().Version }
func (p *Process) CutPeer(id types.ID)         { p.cut.Store(id, true) }
func (p *Process) MendPeer(id types.ID)        { p.cut.Delete(id) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
