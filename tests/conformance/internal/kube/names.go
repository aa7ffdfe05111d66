package kube

import (
	"net"
	"slices"
	"strings"

	"golang.org/x/net/dns/dnsmessage"
)

// serveNames answers queries for the names and addresses of pods, as Kubernetes does for a headless service.
func (n *Node) serveNames() error {
	socket, err := net.ListenPacket("udp", gateway+":53")
	if err != nil {
		return err
	}
	go func() {
		buffer := make([]byte, 4096)
		for {
			size, client, err := socket.ReadFrom(buffer)
			if err != nil {
				n.report(err)
				return
			}
			var query dnsmessage.Message
			if query.Unpack(buffer[:size]) != nil || len(query.Questions) != 1 {
				continue
			}
			response := n.answer(query.ID, query.Questions[0])
			packed, err := response.Pack()
			n.report(err)
			// The pod may be gone.
			_, _ = socket.WriteTo(packed, client)
		}
	}()
	return nil
}

func (n *Node) answer(id uint16, question dnsmessage.Question) dnsmessage.Message {
	response := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: id, Response: true, Authoritative: true, RecursionAvailable: true, RCode: dnsmessage.RCodeNameError},
		Questions: []dnsmessage.Question{question},
	}
	for _, pod := range n.Pods("") {
		octets := strings.Split(pod.Address, ".")
		slices.Reverse(octets)
		var kind dnsmessage.Type
		var body dnsmessage.ResourceBody
		switch strings.ToLower(question.Name.String()) {
		case pod.Host() + ".":
			kind, body = dnsmessage.TypeA, &dnsmessage.AResource{A: [4]byte(net.ParseIP(pod.Address).To4())}
		case strings.Join(octets, ".") + ".in-addr.arpa.":
			kind, body = dnsmessage.TypePTR, &dnsmessage.PTRResource{PTR: dnsmessage.MustNewName(pod.Host() + ".")}
		default:
			continue
		}
		response.RCode = dnsmessage.RCodeSuccess
		if question.Type == kind {
			header := dnsmessage.ResourceHeader{Name: question.Name, Class: dnsmessage.ClassINET, TTL: 5}
			response.Answers = append(response.Answers, dnsmessage.Resource{Header: header, Body: body})
		}
	}
	return response
}
