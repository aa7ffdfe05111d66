// The judge chart installs the Helm chart in a Kubernetes cluster and disturbs its pods under load.
//
//	judge-chart [SCENARIO...]
package main

import (
	"fmt"
	"os"
	"slices"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/kube"
)

// A scenario runs in a namespace of its own.
type scenario struct {
	name string
	run  func(*release) error
}

var scenarios = []scenario{
	{"wipe", wipe}, {"scale", scale}, {"upgrade", upgrade}, {"takeover", takeover}, {"secure", secure}, {"single", single},
	{"labels", labels}, {"snapshot", snapshot}, {"bitnami", bitnami}, {"empty", empty}, {"ephemeral", ephemeral},
}

func main() {
	if err := kube.Isolate(); err != nil {
		fmt.Println("FAIL chart:", err)
		os.Exit(1)
	}
	harness.Run("chart", func(j *harness.Judge) error {
		chosen := append([]scenario{{"values", values}}, harness.Some(scenarios)...)
		if names := os.Args[1:]; len(names) > 0 {
			chosen = slices.DeleteFunc(append(chosen[:1], scenarios...), func(s scenario) bool { return !slices.Contains(names, s.name) })
			if len(chosen) != len(names) {
				return fmt.Errorf("unknown scenario in %v", names)
			}
		}
		cluster, err := kube.Start(j.Temp(), map[string]string{
			"stanchion:0.1.0": harness.Binary(), "stanchion:next": harness.Binary(),
			"etcd:3.5": harness.Tool("3.5", "etcd"), "etcd:3.6": harness.Tool("3.6", "etcd"),
		})
		if err != nil {
			return err
		}
		for _, s := range chosen {
			r := &release{j: j, cluster: cluster, namespace: s.name}
			j.Check(r.with(s.run), "scenario %s", s.name)
		}
		return nil
	})
}
