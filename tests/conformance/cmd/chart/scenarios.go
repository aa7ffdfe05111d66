package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/pki"
)

// inOrder runs parts of a scenario until one fails.
func inOrder(parts ...func() error) error {
	for _, part := range parts {
		if err := part(); err != nil {
			return err
		}
	}
	return nil
}

// replacing returns a change after which exactly this number of members has a new id.
func (r *release) replacing(count, members int, change func() error) func() error {
	return func() error {
		before, err := r.ids()
		if err != nil {
			return err
		}
		if err := change(); err != nil {
			return err
		}
		return r.cluster.Await(fmt.Sprintf("%d members have a new id", count), func() error {
			if err := r.hasVoters(members); err != nil {
				return err
			}
			after, err := r.ids()
			fresh := slices.DeleteFunc(after, func(id uint64) bool { return slices.Contains(before, id) })
			if err == nil && len(fresh) != count {
				return fmt.Errorf("%d have", len(fresh))
			}
			return err
		})
	}
}

// lose returns the change that deletes the volume of a pod and kills it.
func (r *release) lose(number int) func() error {
	return func() error {
		pod := r.pods()[number]
		claim := "/api/v1/namespaces/" + r.namespace + "/persistentvolumeclaims/data-" + pod.Name()
		return errors.Join(r.cluster.Call("DELETE", claim, nil, nil), pod.Kill())
	}
}

func (r *release) killAll() (err error) {
	for _, pod := range r.pods() {
		err = errors.Join(err, pod.Kill())
	}
	return err
}

// fill stores megabytes of values.
func (r *release) fill(megabytes int) error {
	return r.at(r.pods()[0], func(ctx context.Context, c *clientv3.Client) error {
		for i := range megabytes {
			put := func(ctx context.Context) error {
				_, err := c.Put(ctx, fmt.Sprint("large/", i), strings.Repeat("x", 1e6))
				return err
			}
			if err := harness.Again(context.WithoutCancel(ctx), put); err != nil {
				return err
			}
		}
		return nil
	})
}

func wipe(r *release) error {
	megabytes := harness.Share(100)
	return inOrder(
		func() error { return r.install(3, "replicaCount=3") },
		func() error { return r.fill(megabytes) },
		func() error {
			return r.step(fmt.Sprintf("a wiped member with %d MB votes", megabytes), 3, r.replacing(1, 3, r.lose(int(harness.Seed()%3))))
		},
		func() error { return r.step("all pods are back", 3, r.replacing(0, 3, r.killAll)) },
	)
}

func scale(r *release) error {
	return inOrder(
		func() error { return r.install(3, "replicaCount=3") },
		func() error { return r.step("3 to 5", 5, r.replacing(2, 5, r.rollout("replicaCount=5"))) },
		func() error { return r.step("5 to 3", 3, r.replacing(0, 3, r.rollout("replicaCount=3"))) },
		func() error {
			return r.step("3 to 5 on the old volumes", 5, r.replacing(2, 5, r.rollout("replicaCount=5")))
		},
	)
}

func upgrade(r *release) error {
	return inOrder(
		func() error { return r.install(3, "replicaCount=3") },
		func() error { return r.step("rolling upgrade", 3, r.replacing(0, 3, r.rollout("image.tag=next"))) },
		func() error {
			return refused(r.helm("auth.peer.secureTransport=true,auth.peer.useAutoTLS=true"), "the peer URLs would change")
		},
		func() error { return refused(r.helm("replicaCount=1"), "no majority") },
		func() error { return refused(r.helm("persistence.enabled=false"), "persistence.enabled cannot change") },
		func() error { return refused(r.helm("persistence.storageClass=fast"), "another storageClassName") },
		func() error { return refused(r.helm(`commonLabels.app\.kubernetes\.io/name=store`), "selector") },
	)
}

// takeover upgrades a release of etcd to the chart, and rolls it back.
func takeover(r *release) error { return r.takeOver("", "auth.rbac.create=false") }

// ephemeral checks that members of etcd without volumes are not taken over.
func ephemeral(r *release) error {
	former := filepath.Join(harness.Root(), "cmd", "chart", "testdata", "etcd")
	if _, err := r.run("helm", "install", "app", former, "--set", "image=etcd:3.5,ephemeral=true"); err != nil {
		return err
	}
	return errors.Join(r.cluster.AwaitRollout(r.namespace, set), refused(r.helm("persistence.enabled=false"), "have no volumes"))
}

// labels is a takeover of pods with a name that other components share.
func labels(r *release) error {
	other := `{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "other", "namespace": "labels",
		"labels": {"app.kubernetes.io/name": "shop", "app.kubernetes.io/instance": "app", "app.kubernetes.io/component": "web"}}}`
	if _, err := r.cluster.Run([]byte(other), "kubectl", "create", "--filename=-"); err != nil {
		return err
	}
	return r.takeOver("shop", `auth.rbac.create=false,commonLabels.app\.kubernetes\.io/name=shop`)
}

// takeOver installs etcd with this label as its name, or with the usual one. Then it upgrades to the values, and rolls back.
func (r *release) takeOver(name, values string) error {
	image := []string{"etcd:3.5", "etcd:3.6"}[harness.Seed()/10%2]
	helm := func(args ...string) func() error {
		return func() error {
			if _, err := r.run("helm", args...); err != nil {
				return err
			}
			return r.cluster.AwaitRollout(r.namespace, set)
		}
	}
	return inOrder(
		helm("install", "app", filepath.Join(harness.Root(), "cmd", "chart", "testdata", "etcd"), "--set", "image="+image+",name="+name),
		func() error { return r.begin(3) },
		func() error {
			return r.step("the volumes of "+image+" are taken over", 3, r.replacing(0, 3, r.rollout(values)))
		},
		r.selectsMembers,
		func() error { return r.step("etcd has them back", 3, r.replacing(0, 3, helm("rollback", "app"))) },
	)
}

// selectsMembers checks that each selector of the release matches the three pods, and not the labels of the ConfigMap `other`.
func (r *release) selectsMembers() error {
	for object, field := range map[string]string{
		"service/" + set: "selector", "service/" + set + "-headless": "selector",
		"poddisruptionbudget/" + set: "selector.matchLabels", "networkpolicy/" + set: "podSelector.matchLabels",
	} {
		selector, err := r.run("kubectl", "get", object, "--output=go-template={{range $k, $v := .spec."+field+"}}{{$k}}={{$v}},{{end}}")
		if err != nil {
			return err
		}
		found, err := r.run("kubectl", "get", "pods,configmaps", "--output=name", "--selector="+strings.TrimSuffix(string(selector), ","))
		if err := errors.Join(err, contains(found, "pod/"+set+"-0", "pod/"+set+"-1", "pod/"+set+"-2"), lacks(found, "other")); err != nil {
			return fmt.Errorf("the selector of %s: %w", object, err)
		}
	}
	return nil
}

// secure has mutual TLS on both ports, access control, an encrypted backup and the console. It ends with a restore.
func secure(r *release) error {
	authority, err := pki.New(r.j.Temp("secure"))
	if err != nil {
		return err
	}
	pair, err := authority.Issue("member", func(c *x509.Certificate) {
		c.DNSNames, c.IPAddresses = []string{set, "*." + set + "-headless.secure.svc.cluster.local"}, nil
	})
	if err != nil {
		return err
	}
	if r.tls, err = authority.Client(&pair); err != nil {
		return err
	}
	// The clients dial addresses of pods, and verify the name of the service.
	r.tls.InsecureSkipVerify = true
	r.tls.VerifyConnection = func(state tls.ConnectionState) error {
		_, err := state.PeerCertificates[0].Verify(x509.VerifyOptions{DNSName: set, Roots: r.tls.RootCAs})
		return err
	}
	// The chart cannot see the variable that names the keys, but the restore needs it.
	values := "console.enabled=true,backup.existingClaim=archive,extraEnvVarsSecret=variables,extraVolumes[0].name=keys," +
		"extraVolumes[0].secret.secretName=keys,extraVolumeMounts[0].name=keys,extraVolumeMounts[0].mountPath=/keys"
	for _, kind := range []string{"client", "peer"} {
		values += strings.ReplaceAll(",auth.K.secureTransport=true,auth.K.enableAuthentication=true,auth.K.existingSecret=tls", "K", kind)
	}
	created := r.createClaim("archive")
	_, certificates := r.run("kubectl", "create", "secret", "generic", "tls",
		"--from-file=cert.pem="+pair.Cert, "--from-file=key.pem="+pair.Key, "--from-file=ca.crt="+authority.CA())
	_, keys := r.run("kubectl", "create", "secret", "generic", "keys", "--from-literal=keys="+strings.Repeat("5a", 32))
	_, variables := r.run("kubectl", "create", "secret", "generic", "variables", "--from-literal=ETCD_BACKUP_KEY_FILE=/keys/keys")
	return inOrder(
		func() error { return errors.Join(created, certificates, keys, variables) },
		func() error { return r.install(3, values) },
		func() error { return r.admitsOnlyMembers(authority) },
		func() error { return r.step("a wiped member votes", 3, r.replacing(1, 3, r.lose(0))) },
		func() error { return r.step("all volumes are lost, and the backup is restored", 1, r.restore(values)) },
		func() error { return r.step("the restored pod is back", 1, r.replacing(0, 1, r.killAll)) },
		func() error { return r.step("1 to 3 after the restore", 3, r.replacing(2, 3, r.rollout(values))) },
		func() error {
			notes, err := r.run("helm", "get", "notes", "app")
			return errors.Join(err, contains(notes, "Do not run `helm rollback`"))
		},
	)
}

// admitsOnlyMembers checks that the peer port refuses an application's certificate of the members' authority.
func (r *release) admitsOnlyMembers(authority *pki.Authority) error {
	// The peer port compares the names in a certificate with the caller's address, unless it has none.
	application, err := authority.Issue("application", func(c *x509.Certificate) { c.IPAddresses = nil })
	if err != nil {
		return err
	}
	get := func(port string) error {
		config, err := authority.Client(&application)
		if err != nil {
			return err
		}
		config.ServerName = set
		client := http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}, Timeout: harness.Patience}
		response, err := client.Get("https://" + r.pods()[0].Address + ":" + port + "/version")
		if err != nil {
			return err
		}
		return response.Body.Close()
	}
	r.j.Check(errors.Join(get("2379"), refused(get("2380"), "remote error: tls")), "an application's certificate opens only the client port")
	return nil
}

// single has one member and the chart's default key for tokens, and grows.
func single(r *release) error {
	const key = "auth.token.signMethod=RS256,"
	return inOrder(
		func() error { return r.install(1, key+"replicaCount=1") },
		func() error {
			anonymous := &release{}
			err := anonymous.at(r.pods()[0], r.load.verify)
			if !errors.Is(err, rpctypes.ErrUserEmpty) {
				return fmt.Errorf("a read without the password: %v", err)
			}
			return nil
		},
		func() error { return r.step("the pod is back", 1, r.replacing(0, 1, r.killAll)) },
		func() error { return r.step("1 to 3", 3, r.replacing(2, 3, r.rollout(key+"replicaCount=3"))) },
	)
}
