package relay

import (
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Sender returns the position in `pids` of the process that has opened an accepted connection, or -1 if none of them has
// it open. It does not read from the connection, so it also works with TLS. The connection must use IPv4 on this machine.
func Sender(accepted net.Conn, pids []int) (int, error) {
	inode, err := socketInode(accepted.RemoteAddr().(*net.TCPAddr), accepted.LocalAddr().(*net.TCPAddr))
	if err != nil {
		return -1, err
	}
	socket := fmt.Sprintf("socket:[%d]", inode)
	asked := time.Now()
	lastScan.Lock()
	defer lastScan.Unlock()
	// A socket that a later scan lacks is closed. A scan for each of these would make more senders give up, without end.
	isCurrent := lastScan.began.After(asked) && slices.Equal(lastScan.pids, pids)
	if _, isKnown := lastScan.owners[socket]; !isKnown && inode != 0 && !isCurrent {
		lastScan.began, lastScan.pids = time.Now(), pids
		lastScan.owners = ownersOfFiles(pids)
	}
	if pid, isKnown := lastScan.owners[socket]; isKnown {
		return slices.Index(pids, pid), nil
	}
	return -1, nil
}

// lastScan serves all connections of a burst. A scan for each of a thousand would stall this process for seconds.
var lastScan struct {
	sync.Mutex
	began  time.Time
	pids   []int
	owners map[string]int
}

// ownersOfFiles returns the process of each open file, by the file's name in /proc.
func ownersOfFiles(pids []int) map[string]int {
	owners := map[string]int{}
	for _, pid := range pids {
		dir := fmt.Sprintf("/proc/%d/fd/", pid)
		// A process that has ended has no files.
		files, _ := os.ReadDir(dir)
		for _, file := range files {
			if target, err := os.Readlink(dir + file.Name()); err == nil {
				owners[target] = pid
			}
		}
	}
	return owners
}

// socketInode asks the kernel for the socket with these addresses; see sock_diag(7). A closed socket has the inode 0.
func socketInode(local, remote *net.TCPAddr) (uint32, error) {
	// The size of inet_diag_req_v2, and the offset of idiag_inode in inet_diag_msg.
	const requestSize, inodeOffset = 56, 68
	// These fields stand for all states of TCP, and for a socket with any cookie.
	const all = ^uint32(0)
	port := func(a *net.TCPAddr) [2]byte { return [2]byte{byte(a.Port >> 8), byte(a.Port)} }
	ip := func(a *net.TCPAddr) (padded [16]byte) { copy(padded[:], a.IP.To4()); return }
	request, err := binary.Append(nil, binary.NativeEndian, struct {
		Header              unix.NlMsghdr
		Family, Protocol    uint8
		_                   [2]byte
		States              uint32
		Port, RemotePort    [2]byte
		Source, Destination [16]byte
		Interface           uint32
		Cookie              [2]uint32
	}{
		Header: unix.NlMsghdr{Len: unix.SizeofNlMsghdr + requestSize, Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST},
		Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, States: all, Cookie: [2]uint32{all, all},
		Port: port(local), RemotePort: port(remote), Source: ip(local), Destination: ip(remote),
	})
	if err != nil {
		return 0, err
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, fmt.Errorf("sock_diag: %w", err)
	}
	kernel := os.NewFile(uintptr(fd), "sock_diag")
	defer kernel.Close()
	if _, err := kernel.Write(request); err != nil {
		return 0, err
	}
	answer := make([]byte, os.Getpagesize())
	if _, err := kernel.Read(answer); err != nil {
		return 0, err
	}
	kind, body := binary.NativeEndian.Uint16(answer[4:]), answer[unix.SizeofNlMsghdr:]
	if kind != unix.NLMSG_ERROR {
		return binary.NativeEndian.Uint32(body[inodeOffset:]), nil
	}
	if errno := syscall.Errno(-int32(binary.NativeEndian.Uint32(body))); errno != unix.ENOENT {
		return 0, fmt.Errorf("sock_diag: %w", errno)
	}
	return 0, nil
}
