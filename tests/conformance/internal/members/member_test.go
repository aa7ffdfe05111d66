package members

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachSignalThatNoJudgeSendsIsACrash(t *testing.T) {
	for script, isCrash := range map[string]bool{
		"kill -SEGV $$": true, "kill -BUS $$": true, "kill -FPE $$": true, "kill -KILL $$": false, "kill -TERM $$": false, "exit 1": false,
	} {
		m := &Member{cmd: exec.Command("sh", "-c", "ulimit -c 0; "+script), exited: make(chan struct{})}
		require.Error(t, m.cmd.Run())
		close(m.exited)
		require.Equal(t, isCrash, m.HasCrashed(), script)
	}
}
