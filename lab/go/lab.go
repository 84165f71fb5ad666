// Package lab gives each test an etcd cluster, with faults on demand and a clock that can be turned.
//
//	etcd := lab.Start(t)
//	client, err := clientv3.NewFromURLs(etcd.Endpoints)
//	etcd.Kill(lab.Leader)
//
// The package runs the program holdfast, from the variable HOLDFAST or the PATH. If HOLDFAST_LAB is set, it uses that
// lab instead.
package lab

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Name selects a member: "n1", "n2" and so on, Leader or Follower.
type Name string

// These names wait for the end of an election.
const (
	Leader   Name = "leader"
	Follower Name = "follower"
)

// Member is a member of a cluster.
type Member struct {
	Name Name
	// Endpoint is the URL for clients.
	Endpoint string
}

// Cluster is a running cluster. A method without an error result stops the test if it fails, so only the goroutine of
// the test may call it.
type Cluster struct {
	// Endpoints are the client URLs of all members.
	Endpoints []string
	url       string
	t         testing.TB
}

// Start starts an empty cluster of three members, which ends with the test. A failed test logs what has happened.
func Start(t testing.TB) *Cluster {
	t.Helper()
	return StartWith(t, 3)
}

// StartWith is like Start, with 1, 3 or 5 members and with flags of the server.
func StartWith(t testing.TB, members int, flags ...string) *Cluster {
	t.Helper()
	var started response
	var err error
	if url := os.Getenv("HOLDFAST_LAB"); url != "" && len(flags) == 0 {
		started, err = startIn(t, url, members)
	} else {
		started, err = spawn(t, members, flags)
	}
	if err != nil {
		t.Fatal(err)
	}
	c := &Cluster{Endpoints: strings.Split(started.Endpoints, ","), url: started.Lab, t: t}
	t.Cleanup(func() {
		// A lab that has ended has no report.
		if report, err := c.Report(); t.Failed() && err == nil {
			t.Logf("What has happened in the lab:\n%s", report)
		}
	})
	return c
}

// Member finds a member.
func (c *Cluster) Member(member Name) Member {
	c.t.Helper()
	found, err := call(c.url, http.MethodPost, "/member", string(member))
	if err != nil {
		c.t.Fatal(err)
	}
	return found.Member
}

// Report returns the faults, elections and requests so far.
func (c *Cluster) Report() (string, error) {
	fields, err := call(c.url, http.MethodGet, "/report", "")
	return fields.Report, err
}

// Act performs any action of `holdfast lab do`, such as "cut n1 n2". It returns what has happened.
func (c *Cluster) Act(words string) (string, error) {
	fields, err := call(c.url, http.MethodPost, "/do", words)
	return fields.Done, err
}

func (c *Cluster) must(format string, arguments ...any) {
	c.t.Helper()
	if _, err := c.Act(fmt.Sprintf(format, arguments...)); err != nil {
		c.t.Fatal(err)
	}
}

// response has the fields of all responses of a control port.
type response struct {
	Member
	Lab, Endpoints, Scenario, Report, Done, Error string
}

func startIn(t testing.TB, url string, members int) (response, error) {
	state, err := call(url, http.MethodGet, "/", "")
	if err != nil || state.Scenario != "" {
		// The faults of a scenario reach only the first cluster, so all tests share that one.
		return response{Lab: url, Endpoints: state.Endpoints}, err
	}
	created, err := call(url, http.MethodPost, "/new", fmt.Sprintf(`{"members": %d}`, members))
	if err == nil {
		// The request fails only if the cluster has ended already.
		t.Cleanup(func() { _, _ = call(created.Lab, http.MethodPost, "/do", "end") })
	}
	return created, err
}

// spawn starts a lab that ends when its standard input is closed, also if this process is killed.
func spawn(t testing.TB, members int, flags []string) (started response, err error) {
	program := os.Getenv("HOLDFAST")
	if program == "" {
		program = "holdfast"
	}
	command := exec.Command(program, "lab", "start", "--until-eof", fmt.Sprint("--members=", members), "--")
	command.Args = append(command.Args, flags...)
	_, inputErr := command.StdinPipe()
	output, outputErr := command.StdoutPipe()
	if err := errors.Join(inputErr, outputErr); err != nil {
		return started, err
	}
	defer output.Close()
	command.Stderr = command.Stdout
	if err := command.Start(); err != nil {
		return started, fmt.Errorf("%w; install Holdfast, or set HOLDFAST to the path of the program", err)
	}
	t.Cleanup(func() {
		// Both errors only say how the process has ended.
		_ = command.Process.Kill()
		_ = command.Wait()
	})
	var log []string
	for lines := bufio.NewScanner(output); lines.Scan(); {
		log = append(log, lines.Text())
		switch name, value, _ := strings.Cut(lines.Text(), "="); name {
		case "export ETCDCTL_ENDPOINTS":
			started.Endpoints = value
		case "export HOLDFAST_LAB":
			started.Lab = value
			return started, nil
		}
	}
	return started, fmt.Errorf("the lab did not start:\n%s", strings.Join(log, "\n"))
}

// client leaves no goroutine behind, for which some tests check.
var client = http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

func call(url, method, path, body string) (fields response, err error) {
	request, err := http.NewRequest(method, url+path, strings.NewReader(body))
	if err != nil {
		return fields, fmt.Errorf("HOLDFAST_LAB is invalid: %w", err)
	}
	reply, err := client.Do(request)
	if err == nil {
		defer reply.Body.Close()
		err = json.NewDecoder(reply.Body).Decode(&fields)
	}
	if err != nil {
		const remedy = "start a new one, and unset HOLDFAST_LAB if it is outdated"
		return fields, fmt.Errorf("the lab at %s has ended (%w); %s", url, err, remedy)
	}
	if fields.Error != "" {
		return fields, errors.New(fields.Error)
	}
	return fields, nil
}
