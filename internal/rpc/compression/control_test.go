package compression

import (
	"testing"
	"time"
)

// throughput runs a governor against a model of a sender and its network, and returns the original bytes per second.
// The costs and ratios are those of JSON records; slowdown multiplies the costs, and padding the ratios.
func throughput(rate, slowdown, padding float64) float64 {
	type model struct{ nanosPerByte, ratio float64 }
	models := map[*level]model{&levels[0]: {1.4, 4.2}, &levels[1]: {3.8, 6.8}, &levels[2]: {9.6, 7.5}}
	const blocks = 2000
	var g governor
	var cpu, network float64
	for range blocks {
		payload := float64(maxBlock)
		if l := g.choose(maxBlock, rate); l != nil {
			elapsed := time.Duration(maxBlock * models[l].nanosPerByte * slowdown)
			payload /= models[l].ratio * padding
			g.compressed(maxBlock, int(payload), elapsed, rate)
			cpu += elapsed.Seconds()
		}
		network += payload / rate
	}
	return blocks * maxBlock / max(cpu, network)
}

func TestGovernorKeepsTheNetworkBusy(t *testing.T) {
	for _, c := range []struct {
		name                             string
		rate, slowdown, padding, minGain float64
	}{
		{"10 Mbit/s", 1.25e6, 1, 1, 7.4},
		{"100 Mbit/s", 12.5e6, 1, 1, 6.8},
		{"1 Gbit/s", 125e6, 1, 1, 3.5},
		{"1 Gbit/s on a busy host", 125e6, 5, 1, 1.2},
		{"2 Gbit/s on a busy host", 250e6, 5, 1, 1},
		{"zeros at 100 Mbit/s", 12.5e6, 1, 250, 40},
		{"10 Gbit/s", 1.25e9, 1, 1, 0.999},
	} {
		if gain := throughput(c.rate, c.slowdown, c.padding) / c.rate; gain < c.minGain {
			t.Errorf("%s: %.2f times the network's rate, want at least %v", c.name, gain, c.minGain)
		}
	}
}

func TestGovernorRarelyTriesIncompressibleData(t *testing.T) {
	var g governor
	tried := 0
	for range 1000 {
		if g.choose(maxBlock, 10e6) != nil {
			tried++
			if g.compressed(maxBlock, maxBlock-100, time.Millisecond, 10e6) {
				t.Fatal("a block that barely shrank is sent compressed")
			}
		}
	}
	if tried > 40 {
		t.Errorf("tried %d of 1000 blocks", tried)
	}
	for skipped := 0; g.choose(maxBlock, 10e6) == nil; skipped++ {
		if skipped == maxSkip {
			t.Fatal("compressible data would go unnoticed")
		}
	}
}

func TestMeter(t *testing.T) {
	start := time.Unix(1e9, 0)
	tenMBps := sample{bytes: 1e6, elapsed: 100 * time.Millisecond, wait: 90 * time.Millisecond}
	expect := func(what string, m *meter, at time.Time, want float64) {
		t.Helper()
		if got := m.estimate(at); got < 0.99*want || got > 1.01*want {
			t.Errorf("%s: %.0f bytes/s, want %.0f", what, got, want)
		}
	}
	var network, disk meter
	expect("no sample", &network, start, 0)
	network.add(tenMBps, start)
	expect("a slow network", &network, start, 10e6)
	expect("an old estimate", &network, start.Add(proofLifetime), 0)

	disk.add(sample{bytes: 1e6, elapsed: 100 * time.Millisecond, wait: 100 * time.Microsecond}, start)
	expect("a slow receiver", &disk, start, 0)

	var limited meter
	limited.add(sample{bytes: 1e6, elapsed: 300 * time.Millisecond, wait: 3 * time.Millisecond}, start)
	expect("a receiver with a rate limit", &limited, start, 0)

	for i := range 100 {
		network.received(1e6, start.Add(time.Duration(i)*8*time.Millisecond))
	}
	expect("1 Gbit/s proves nothing", &network, start.Add(time.Second), 10e6)
	network.received(proofBytes, start.Add(2*time.Second))
	network.add(tenMBps, start.Add(3*time.Second))
	expect("waits on a network that has proven fast", &network, start.Add(3*time.Second), 0)
	expect("an old proof", &network, start.Add(2*time.Second+proofLifetime), 10e6)
}
