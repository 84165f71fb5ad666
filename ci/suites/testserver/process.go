// Package testserver of Kubernetes embeds etcd in the storage tests. ci/kubernetes adds this file to a copy of it, so
// that the tests start the program in SERVER_PROGRAM instead.
package testserver

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
)

// startProcess returns the endpoints of a new server, which ends with the test.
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
	command.Env = []string{}
	command.Stderr = t.Output()
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		command.Process.Kill()
		command.Wait()
	})
	for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(5 * time.Millisecond) {
		if connection, err := net.Dial("tcp", client.Host); err == nil {
			connection.Close()
			return []string{client.String()}
		}
	}
	t.Fatalf("the server does not listen on %s", client.Host)
	return nil
}
