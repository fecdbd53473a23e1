//go:build !linux

package clock

func bootTimeUs() (int64, bool) { return 0, false }
