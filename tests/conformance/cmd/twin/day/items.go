package day

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// usualSize is the number of members of a day without the item `members`.
const usualSize = 3

// Items returns the text of the day, without its seed. The day without items has three members and no trouble.
func (d Day) Items() (items []string) {
	add := func(differs bool, format string, value any) {
		if differs {
			items = append(items, fmt.Sprintf(format, value))
		}
	}
	add(d.Size != usualSize, "members=%d", d.Size)
	add(d.Etcd != "", "etcd=%s", d.Etcd)
	add(d.RoundTrip != 0, "rtt=%s", d.RoundTrip)
	add(d.Sync != 0, "sync=%s", d.Sync)
	return slices.Concat(items, texts(d.Options), texts(d.Clients), texts(d.Events))
}

func texts[T any](values []T) (all []string) {
	for _, value := range values {
		all = append(all, fmt.Sprint(value))
	}
	return all
}

func (d Day) String() string { return strings.Join(d.Items(), " ") }

// String returns KIND[@MEMBER][:PACE].
func (c Client) String() string {
	text := string(c.Kind)
	if c.At != "" {
		text += "@" + c.At
	}
	if c.Pace != Fast {
		text += ":" + string(c.Pace)
	}
	return text
}

// String returns KIND@MEMBERS:FROM[-TO].
func (e Event) String() string {
	text := fmt.Sprintf("%s@%s:%s", e.Kind, e.At, e.From)
	if traits[e.Kind].lasts {
		text += "-" + e.To.String()
	}
	return text
}

// Parse returns the valid day with these items.
func Parse(seed uint64, items []string) (Day, error) {
	d := Day{Seed: seed, Size: usualSize}
	for _, item := range items {
		if err := d.add(item); err != nil {
			return d, fmt.Errorf("the item %q: %w", item, err)
		}
	}
	return d, d.Check()
}

var errUnknown = errors.New("it is unknown; tests/conformance/README.md lists all items")

func (d *Day) add(item string) (err error) {
	switch name, value, _ := strings.Cut(item, "="); name {
	case "members":
		d.Size, err = strconv.Atoi(value)
	case "etcd":
		d.Etcd = value
	case "rtt":
		d.RoundTrip, err = time.ParseDuration(value)
	case "sync":
		d.Sync, err = time.ParseDuration(value)
	default:
		return d.addNamed(item)
	}
	return err
}

// addNamed adds an option, a client or an event.
func (d *Day) addNamed(item string) error {
	for _, o := range options {
		if o.option == Option(item) {
			d.Options = append(d.Options, o.option)
			return nil
		}
	}
	head, tail, _ := strings.Cut(item, ":")
	kind, at, _ := strings.Cut(head, "@")
	if slices.Contains(clientKinds, ClientKind(kind)) {
		pace := cmp.Or(Pace(tail), Fast)
		if !slices.Contains([]Pace{Fast, Slow, Paused}, pace) {
			return errors.New("a client is fast, slow or paused")
		}
		d.Clients = append(d.Clients, Client{ClientKind(kind), at, pace})
		return nil
	}
	t, known := traits[EventKind(kind)]
	if !known {
		return errUnknown
	}
	first, last, hasEnd := strings.Cut(tail, "-")
	from, errFrom := time.ParseDuration(first)
	to, errTo := time.ParseDuration(cmp.Or(last, first))
	if errFrom != nil || errTo != nil || hasEnd != t.lasts {
		return fmt.Errorf("write it like %s", Event{EventKind(kind), cmp.Or(at, "a"), 4 * time.Second, 14 * time.Second})
	}
	d.Events = append(d.Events, Event{EventKind(kind), at, from, to})
	return nil
}
