package clock

import (
	"os"
	"os/exec"
	"testing"
)

// A time namespace advances CLOCK_BOOTTIME but neither the monotonic clock nor the wall clock. This is exactly what a
// process sees when a wall clock step hides a suspend.
func TestBootClockIncludesSuspend(t *testing.T) {
	if os.Getenv("CURFEW_TEST_SUSPENDED") != "" {
		if us := (System{}).BootUs(); us < 1e15 {
			t.Fatalf("the boot clock reads %d, which omits the suspend", us)
		}
		return
	}
	namespace := []string{"--user", "--map-root-user", "--fork", "--time", "--boottime=1000000000"}
	output, err := exec.Command("unshare", append(namespace, "true")...).CombinedOutput()
	if err != nil && os.Getenv("CURFEW_FORBID_SKIPS") == "" {
		t.Skipf("SKIPPED: time namespaces are unavailable: %v: %s", err, output)
	}
	t.Setenv("CURFEW_TEST_SUSPENDED", "1")
	output, err = exec.Command("unshare", append(namespace, os.Args[0], "-test.run="+t.Name())...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, output)
	}
}
