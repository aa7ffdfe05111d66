// Runs one member behind a slow network and on a slow disk, for `compare` in bench/.
//
//	delay -listen ADDRESS -target ADDRESS [-round-trip 2ms] [-sync 2ms] -- PROGRAM [ARGUMENT...]
//
// The member advertises the address of -listen to its peers, and listens at that of -target. This program prints the
// member's process id, and ends with it. The member never outlives this program.
package main

import (
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"stanchion.invalid/conformance/internal/relay"
	"stanchion.invalid/conformance/internal/syncs"
)

func main() {
	listen := flag.String("listen", "", "address at which the peers connect")
	target := flag.String("target", "", "address at which the member listens for peers")
	roundTrip := flag.Duration("round-trip", 0, "time that is added to each round trip")
	sync := flag.Duration("sync", 0, "time that is added to each sync")
	flag.Parse()
	link := &relay.Link{}
	link.SetRoundTrip(*roundTrip)
	port := relay.Port{Address: *listen, Target: *target, Route: func(net.Conn) *relay.Link { return link }}
	if err := run(port, *sync, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "delay:", err)
		os.Exit(1)
	}
}

func run(port relay.Port, sync time.Duration, command []string) error {
	if port.Address == "" || port.Target == "" || len(command) == 0 {
		return errors.New("it needs -listen, -target and a program")
	}
	if _, err := port.Open(); err != nil {
		return err
	}
	member := exec.Command(command[0], command[1:]...)
	member.Stderr = os.Stderr
	// The kernel sends the signal at the end of the thread that has started the member.
	member.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	runtime.LockOSThread()
	if err := start(member, sync); err != nil {
		return err
	}
	fmt.Println(member.Process.Pid)
	// The last line of the log stays that of the member.
	if member.Wait() != nil {
		os.Exit(1)
	}
	return nil
}

func start(member *exec.Cmd, sync time.Duration) error {
	if sync == 0 {
		return member.Start()
	}
	filter, err := syncs.NewFilter(func(string) { time.Sleep(sync) })
	if err != nil {
		return err
	}
	return filter.Start(member)
}
