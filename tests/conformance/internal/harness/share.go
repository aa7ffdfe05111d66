package harness

import (
	"os"
	"strconv"
	"time"
)

// Share returns the number of repetitions in this run: CONFORMANCE_SHARE per cent of n, at least one.
func Share(n int) int {
	share, err := strconv.Atoi(os.Getenv("CONFORMANCE_SHARE"))
	if err != nil || share <= 0 || share >= 100 {
		return n
	}
	return max(1, n*share/100)
}

// Seed returns the seed of random choices: CONFORMANCE_SEED, or 0.
func Seed() uint64 {
	seed, _ := strconv.ParseUint(os.Getenv("CONFORMANCE_SEED"), 10, 64)
	return seed
}

// Some returns this run's share of a list. The seed selects where it begins.
func Some[T any](all []T) []T {
	some := make([]T, 0, len(all))
	for i := range min(len(all), Share(len(all))) {
		some = append(some, all[(int(Seed()%uint64(len(all)))+i)%len(all)])
	}
	return some
}

// Seconds returns the time limit in an environment variable. Without it, there is none.
func Seconds(variable string) time.Duration {
	seconds, err := strconv.Atoi(os.Getenv(variable))
	if err != nil {
		return 24 * time.Hour
	}
	return time.Duration(seconds) * time.Second
}
