package example.curfew.internal.time;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.OptionalLong;

/** The operating system's clocks. */
public final class SystemClock implements TimeSource {
    private static final Path UPTIME = Path.of("/proc/uptime");

    private final long originNs = System.nanoTime();
    private final boolean hasUptime = Files.isReadable(UPTIME);

    @Override
    public long bootUs() {
        return (System.nanoTime() - originNs) / 1000;
    }

    @Override
    public long wallMs() {
        return System.currentTimeMillis();
    }

    @Override
    public OptionalLong uptimeMs() {
        if (!hasUptime) {
            return OptionalLong.empty();
        }
        try {
            return OptionalLong.of(Math.round(Double.parseDouble(Files.readString(UPTIME).split(" ", 2)[0]) * 1000));
        } catch (IOException | NumberFormatException error) {
            // Uptime is cumulative, so the next successful read still reveals a suspend.
            return OptionalLong.empty();
        }
    }
}
