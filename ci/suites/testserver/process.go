// Package testserver of Kubernetes embeds etcd in the storage tests. ci/kubernetes adds this file to a copy of it, so
// that the tests start the program in SERVER_PROGRAM instead.
package testserver

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
)

// startProcess returns the endpoints of a new server when it is ready, like the embedded one. It ends with the test.
func startProcess(t testing.TB, config *embed.Config) []string {
	client := config.ListenClientUrls[0]
	command := exec.Command(os.Getenv("SERVER_PROGRAM"),
		"--data-dir", filepath.Join(config.Dir, "data"),
		"--listen-client-urls", client.String(),
		"--advertise-client-urls", client.String(),
		"--listen-peer-urls", config.ListenPeerUrls[0].String(),
		"--cert-file", config.ClientTLSInfo.CertFile,
		"--key-file", config.ClientTLSInfo.KeyFile,
		"--trusted-ca-file", config.ClientTLSInfo.TrustedCAFile,
		"--quota-backend-bytes", fmt.Sprint(config.QuotaBackendBytes),
		"--watch-progress-notify-interval", config.WatchProgressNotifyInterval.String(),
		fmt.Sprint("--unsafe-no-fsync=", config.UnsafeNoFsync),
		"--log-level=error")
	notifications := listenForNotifications(t)
	command.Env = []string{"NOTIFY_SOCKET=" + notifications.LocalAddr().String()}
	command.Stderr = t.Output()
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		command.Process.Kill()
		command.Wait()
	})

	awaitReady(t, notifications)
	return []string{client.String()}
}

// listenForNotifications opens a socket like that of systemd. An open port would not show that a server is ready,
// because it listens before it has elected itself.
func listenForNotifications(t testing.TB) *net.UnixConn {
	// The name of t.TempDir can be too long for a socket.
	directory, err := os.MkdirTemp("", "notify")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(directory) })

	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(directory, "socket")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	return socket
}

func awaitReady(t testing.TB, notifications *net.UnixConn) {
	notifications.SetReadDeadline(time.Now().Add(time.Minute))
	message := make([]byte, 1024)
	for {
		length, err := notifications.Read(message)
		if err != nil {
			t.Fatalf("the server has not become ready: %v", err)
		}
		if bytes.Contains(message[:length], []byte("READY=1")) {
			return
		}
	}
}
