package example.curfew.spring;

import jakarta.servlet.ServletOutputStream;
import jakarta.servlet.WriteListener;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.Writer;

/** Routes every write to the response body through a guard. */
final class WatchedServletResponse extends HttpServletResponseWrapper {
    private final ServletStreamGuard guard;
    private PrintWriter writer;

    WatchedServletResponse(HttpServletResponse response, ServletStreamGuard guard) {
        super(response);
        this.guard = guard;
    }

    @Override
    public void flushBuffer() throws IOException {
        guard.write(super::flushBuffer);
    }

    @Override
    public ServletOutputStream getOutputStream() throws IOException {
        return new GuardedStream(super.getOutputStream());
    }

    @Override
    public PrintWriter getWriter() throws IOException {
        PrintWriter target = super.getWriter();
        if (writer == null) {
            writer = new PrintWriter(new GuardedWriter(target));
        }
        return writer;
    }

    @Override
    public void reset() {
        super.reset();
        writer = null;
    }

    private final class GuardedStream extends ServletOutputStream {
        private final ServletOutputStream target;

        GuardedStream(ServletOutputStream target) {
            this.target = target;
        }

        @Override
        public void write(int value) throws IOException {
            guard.write(() -> target.write(value));
        }

        @Override
        public void write(byte[] bytes, int offset, int length) throws IOException {
            guard.write(() -> target.write(bytes, offset, length));
        }

        @Override
        public void flush() throws IOException {
            guard.write(target::flush);
        }

        @Override
        public void close() throws IOException {
            guard.write(target::close);
        }

        @Override
        public boolean isReady() {
            return target.isReady();
        }

        @Override
        public void setWriteListener(WriteListener listener) {
            target.setWriteListener(listener);
        }
    }

    private final class GuardedWriter extends Writer {
        private final PrintWriter target;

        GuardedWriter(PrintWriter target) {
            this.target = target;
        }

        @Override
        public void write(char[] characters, int offset, int length) throws IOException {
            guard.write(() -> target.write(characters, offset, length));
        }

        @Override
        public void flush() throws IOException {
            guard.write(() -> {
                target.flush();
                if (target.checkError()) {
                    throw new IOException("the client has disconnected");
                }
            });
        }

        @Override
        public void close() throws IOException {
            guard.write(target::close);
        }
    }
}
