package harness

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
)

// kept contains the locks for this judge's ports; see FreePort.
var kept struct {
	sync.Mutex
	names []net.Listener
}

// FreePort finds a free port and locks it until the judge ends. The lock is necessary because a member leaves its port free
// before its start and after a kill.
//
//   - Other judges respect the name of an abstract socket, which only one process can hold. The system releases it when the
//     judge ends.
//   - The system chooses ports for outgoing connections and for port 0 from the range ip_local_port_range. The returned port
//     is below that range, unless the range leaves hardly any ports there.
func FreePort() (int, error) {
	const lowest = 10_000
	end, err := ephemeralPorts()
	if err != nil {
		return 0, err
	}
	if end < lowest+1000 {
		end = 1 << 16
	}
	for range 1000 {
		port := lowest + rand.IntN(end-lowest)
		free, err := keep(port)
		if free || err != nil {
			return port, err
		}
	}
	return 0, errors.New("no port is free: 1000 that were tried are taken")
}

// keep locks a port. It returns false if the port is locked or in use.
func keep(port int) (bool, error) {
	name, err := net.Listen("unix", fmt.Sprintf("@stanchion-conformance-%d", port))
	if errors.Is(err, syscall.EADDRINUSE) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		return false, name.Close()
	}
	kept.Lock()
	defer kept.Unlock()
	kept.names = append(kept.names, name)
	return true, l.Close()
}

// ephemeralPorts returns the first port of the range from which the system chooses ports.
func ephemeralPorts() (int, error) {
	text, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if err != nil {
		return 0, err
	}
	var first, last int
	if _, err := fmt.Sscan(string(text), &first, &last); err != nil {
		return 0, fmt.Errorf("ip_local_port_range %q: %w", text, err)
	}
	return first, nil
}
