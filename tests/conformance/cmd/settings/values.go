package main

import (
	"cmp"
	"strconv"
	"strings"
	"time"
)

// values has a value for each flag whose default in the help does not suggest another one, and then the flags that it needs.
// A name also stands for its form with `experimental-`. `placeholders` explains the words in braces.
var values = map[string]string{
	"advertise-client-urls":                    "http://other.test:1",
	"auth-token":                               "jwt,sign-method=HS256,priv-key={key}",
	"auto-compaction-mode":                     "revision --auto-compaction-retention=7",
	"auto-tls":                                 "true --listen-client-urls={client},{tls}",
	"backend-batch-interval":                   "17ms",
	"backend-batch-limit":                      "17",
	"backend-bbolt-freelist-type":              "array",
	"bootstrap-defrag-threshold-megabytes":     "1",
	"cert-file":                                "{cert} " + clientTLS,
	"cipher-suites":                            "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_CBC_SHA " + clientTLS,
	"client-cert-allowed-hostname":             "a.test " + clientTLS,
	"client-cert-auth":                         "true --trusted-ca-file={ca} " + clientTLS,
	"client-cert-file":                         "{cert} --client-key-file={key} " + clientTLS,
	"client-crl-file":                          "{crl} " + clientTLS,
	"client-key-file":                          "{key} --client-cert-file={cert} " + clientTLS,
	"compaction-sleep-interval":                "17ms",
	"config-file":                              "{config}",
	"cors":                                     "http://a.test:1",
	"data-dir":                                 "other",
	"discovery":                                "{spare}/token",
	"discovery-cacert":                         "{ca} " + discovery,
	"discovery-cert":                           "{cert} --discovery-key={key} " + discovery,
	"discovery-endpoints":                      "{spare} " + discovery,
	"discovery-fallback":                       "proxy",
	"discovery-key":                            "{key} --discovery-cert={cert} " + discovery,
	"discovery-password":                       "secret --discovery-user=user " + discovery,
	"discovery-proxy":                          "{spare}",
	"discovery-srv":                            "a.test",
	"discovery-srv-name":                       "a --discovery-srv=a.test",
	"discovery-token":                          "t " + discovery,
	"discovery-user":                           "user:secret " + discovery,
	"distributed-tracing-address":              "127.0.0.1:1 " + tracing,
	"distributed-tracing-instance-id":          "a " + tracing,
	"distributed-tracing-sampling-rate":        "500000 " + tracing,
	"distributed-tracing-service-name":         "a " + tracing,
	"downgrade-check-time":                     "17s",
	"enable-grpc-gateway":                      "false",
	"enable-lease-checkpoint-persist":          "true --experimental-enable-lease-checkpoint",
	"enable-log-rotation":                      "true --log-outputs=etcd.log",
	"enable-v2v3":                              "/v2",
	"experimental-backend-bbolt-freelist-type": "map",
	"feature-gates":                            "AllAlpha=true,AllBeta=false",
	"host-whitelist":                           "127.0.0.1",
	"initial-advertise-peer-urls":              "http://127.0.0.1:1",
	"initial-cluster":                          "m={peer}",
	"initial-cluster-state":                    "existing",
	"initial-cluster-token":                    "other",
	"key-file":                                 "{key} " + clientTLS,
	"listen-client-http-urls":                  "{spare}",
	"listen-client-urls":                       "{spare}",
	"listen-metrics-urls":                      "{spare}",
	"listen-peer-urls":                         "{peer},unix://peer:1",
	"log-format":                               "console",
	"log-level":                                "warn",
	"log-outputs":                              "stdout,etcd.log",
	"log-package-levels":                       "etcdmain=CRITICAL",
	"log-rotation-config-json":                 `{"maxsize":1,"localtime":true} --enable-log-rotation --log-outputs=etcd.log`,
	"logger":                                   "capnslog",
	"max-concurrent-streams":                   "17",
	"memory-mlock":                             "true",
	"metrics":                                  "extensive",
	"name":                                     "other",
	"peer-cert-allowed-cn":                     "a " + peerTLS,
	"peer-cert-allowed-hostname":               "a.test " + peerTLS,
	"peer-cert-file":                           "{cert} " + peerTLS,
	"peer-client-cert-auth":                    "true --peer-trusted-ca-file={ca} " + peerTLS,
	"peer-client-cert-file":                    "{cert} --peer-client-key-file={key} " + peerTLS,
	"peer-client-key-file":                     "{key} --peer-client-cert-file={cert} " + peerTLS,
	"peer-crl-file":                            "{crl} " + peerTLS,
	"peer-key-file":                            "{key} " + peerTLS,
	"peer-trusted-ca-file":                     "{ca} " + peerTLS,
	"proxy":                                    "on",
	"quota-backend-bytes":                      "8589934592",
	"snapshot-catchup-entries":                 "17",
	"stop-grpc-service-on-defrag":              "true",
	"tls-max-version":                          "TLS1.2 " + clientTLS,
	"tls-min-version":                          "TLS1.3 " + clientTLS,
	"trusted-ca-file":                          "{ca} " + clientTLS,
	"v2-deprecation":                           "write-only-drop-data",
	"wal-dir":                                  "wal",
}

const (
	clientTLS = "--cert-file={cert} --key-file={key} --listen-client-urls={client},{tls}"
	peerTLS   = "--peer-cert-file={cert} --peer-key-file={key} --listen-peer-urls={peer},{tls}"
	discovery = "--discovery-endpoints={spare} --discovery-token=t"
	tracing   = "--enable-distributed-tracing"
)

// refusals are the settings that start etcd but no new member of Stanchion, each with a part of the remedy.
var refusals = map[string]string{
	"--discovery=http://127.0.0.1:1/token":         "--initial-cluster",
	"--proxy=on":                                   "stanchion gateway",
	"--experimental-enable-v2v3=/v2 --enable-v2":   "remove the flag",
	"--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA": "choose among",
}

// lastReleaseWith names the release that takes the value of a flag. Later ones list the flag, but refuse it or this value.
var lastReleaseWith = map[string]string{"logger": "3.4", "discovery-fallback": "3.5", "discovery": "3.6", "discovery-proxy": "3.6"}

// needsData returns whether a flag is tried on a member that exists. A new one would look for others.
func needsData(name string) bool {
	return strings.HasPrefix(name, "discovery") || name == "proxy" || name == "initial-cluster-state" || name == "force-new-cluster"
}

// valueOf returns a value other than the default, followed by the flags that it needs. It is empty if none is known.
func valueOf(name, standard string) string {
	if value := cmp.Or(values[name], values[strings.TrimPrefix(name, "experimental-")]); value != "" {
		return value
	}
	if number, err := strconv.Atoi(standard); err == nil {
		return strconv.Itoa(number + 1)
	}
	if on, err := strconv.ParseBool(standard); err == nil {
		return strconv.FormatBool(!on)
	}
	if duration, err := time.ParseDuration(standard); err == nil {
		return (duration + 7*time.Second).String()
	}
	return ""
}
