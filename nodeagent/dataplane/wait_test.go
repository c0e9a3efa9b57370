package dataplane

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitOnManyChannelsNeitherPollsNorMissesOne(t *testing.T) {
	for _, changes := range []int{0, maxSelect, 2*maxSelect + 9} {
		synctest.Test(t, func(t *testing.T) {
			channels, one := make([]<-chan struct{}, 2*maxSelect+10), make(chan struct{})
			channels[changes] = one
			began := time.Now()
			time.AfterFunc(time.Minute, func() { close(one) })
			waitAny(t.Context(), nil, channels, began.Add(time.Hour))
			if took := time.Since(began); took != time.Minute {
				t.Errorf("channel %d closes after a minute, and the wait took %s", changes, took)
			}
		})
	}
}
