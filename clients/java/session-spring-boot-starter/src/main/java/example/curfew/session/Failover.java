package example.curfew.session;

import io.lettuce.core.protocol.CommandHandler;
import io.lettuce.core.resource.NettyCustomizer;
import io.netty.channel.Channel;
import io.netty.channel.ChannelDuplexHandler;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelPromise;
import java.io.IOException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/** Closes the connection to a failed node, because only then does Lettuce retry its commands on another node. */
final class Failover implements NettyCustomizer {
    /** Exceeds the 1.5 seconds after which a node discards a delayed write, which could overwrite a newer one. */
    private static final int SILENCE_MAX_SECONDS = 2;

    @Override
    public void afterChannelInitialized(Channel channel) {
        channel.pipeline().addFirst(new Watchdog());
    }

    private static final class Watchdog extends ChannelDuplexHandler {
        private Future<?> timer;

        @Override
        public void write(ChannelHandlerContext context, Object bytes, ChannelPromise promise) {
            startTimer(context);
            context.write(bytes, promise);
        }

        @Override
        public void channelRead(ChannelHandlerContext context, Object bytes) {
            if (timer != null) {
                timer.cancel(false);
                timer = null;
            }
            context.fireChannelRead(bytes);
            CommandHandler commands = context.pipeline().get(CommandHandler.class);
            if (commands != null && !commands.getStack().isEmpty()) {
                startTimer(context);
            }
        }

        /** If Lettuce saw a connection reset, it would fail its oldest command instead of retrying it. */
        @Override
        public void exceptionCaught(ChannelHandlerContext context, Throwable error) {
            if (error instanceof IOException) {
                context.close();
            } else {
                context.fireExceptionCaught(error);
            }
        }

        private void startTimer(ChannelHandlerContext context) {
            if (timer == null) {
                timer = context.executor().schedule(() -> context.close(), SILENCE_MAX_SECONDS, TimeUnit.SECONDS);
            }
        }
    }
}
