// Tests logs: `wal-dump` reads logs of real etcd releases and of etcd's wal package record by record. etcd's
// package, etcdutl and etcd read the logs that Stanchion writes.
package main

import (
	"os"

	"stanchion.invalid/conformance/internal/harness"
)

func main() {
	harness.Run("wal", func(j *harness.Judge) error {
		if err := syntheticLogs(j); err != nil {
			return err
		}
		for _, release := range harness.Some(harness.Releases) {
			dir, err := realDirectory(j, release)
			if err != nil {
				return err
			}
			if err := judgeReal(j, release, dir); err != nil {
				return err
			}
			os.RemoveAll(j.Temp(release))
		}
		return nil
	})
}
