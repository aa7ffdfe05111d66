// Package testserver replaces Kubernetes' package of this name. It starts a program instead of an embedded etcd.
package testserver

import (
	"context"
	"flag"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

var programs = flag.String("bin-dir", "", "folder with the server program `etcd`")

// T has the common methods of Go's and Kubernetes' tests that this package needs.
type T interface {
	Cleanup(func())
	Fatal(args ...any)
	Helper()
	TempDir() string
}

// newConfig returns a configuration with free ports and a temporary directory.
func newConfig(t T) *embed.Config {
	config := embed.NewConfig()
	config.UnsafeNoFsync = true
	config.Dir = t.TempDir()
	var urls [2][]url.URL
	for i := range urls {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		urls[i] = []url.URL{{Scheme: "http", Host: listener.Addr().String()}}
	}
	config.ListenClientUrls, config.AdvertiseClientUrls = urls[0], urls[0]
	config.ListenPeerUrls, config.AdvertisePeerUrls = urls[1], urls[1]
	config.InitialCluster = config.InitialClusterFromName(config.Name)
	return config
}

// settings returns the flags for what the tests change.
func settings(config *embed.Config) []string {
	list := []string{
		"--name=" + config.Name, "--data-dir=" + config.Dir, "--initial-cluster=" + config.InitialCluster,
		"--listen-client-urls=" + config.ListenClientUrls[0].String(),
		"--advertise-client-urls=" + config.AdvertiseClientUrls[0].String(),
		"--listen-peer-urls=" + config.ListenPeerUrls[0].String(),
		"--initial-advertise-peer-urls=" + config.AdvertisePeerUrls[0].String(),
		"--unsafe-no-fsync=" + strconv.FormatBool(config.UnsafeNoFsync),
		"--quota-backend-bytes=" + strconv.FormatInt(config.QuotaBackendBytes, 10),
		"--watch-progress-notify-interval=" + config.WatchProgressNotifyInterval.String(),
	}
	if tls := config.ClientTLSInfo; !tls.Empty() {
		list = append(list, "--cert-file="+tls.CertFile, "--key-file="+tls.KeyFile, "--trusted-ca-file="+tls.TrustedCAFile)
	}
	return list
}

// RunEtcd starts a member for the duration of the test, and returns a client for it.
func RunEtcd(t T, changes ...func(*embed.Config)) *kubernetes.Client {
	t.Helper()
	config := newConfig(t)
	for _, change := range changes {
		change(config)
	}
	member := exec.Command(filepath.Join(*programs, "etcd"), settings(config)...)
	log, err := os.Create(config.Dir + ".log")
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	member.Stdout, member.Stderr = log, log
	member.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := member.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = member.Process.Kill()
		_ = member.Wait()
	})
	tls, err := config.ClientTLSInfo.ClientConfig()
	if err != nil {
		t.Fatal(err)
	}
	client, err := kubernetes.New(clientv3.Config{
		TLS: tls, Endpoints: []string{config.AdvertiseClientUrls[0].String()}, DialTimeout: 10 * time.Second, Logger: zap.NewNop(),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	// The port opens before the member has a leader.
	for began := time.Now(); ; {
		short, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		_, err := client.Client.Get(short, "ready?")
		cancel()
		if err == nil {
			break
		}
		if time.Since(began) > time.Minute {
			text, _ := os.ReadFile(log.Name())
			t.Fatal("the member does not serve:", err, "\n"+string(text))
		}
	}
	recorder := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.KV, client.Kubernetes = storagetesting.NewKVRecorder(client.KV, recorder), recorder
	return client
}
