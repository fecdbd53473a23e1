package clock

import (
	"syscall"
	"unsafe"
)

// bootTimeUs reads CLOCK_BOOTTIME. The time package uses CLOCK_MONOTONIC, which stops during a suspend.
func bootTimeUs() (int64, bool) {
	const clockBoottime = 7
	var now syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&now)), 0)
	return now.Nano() / 1000, errno == 0
}
