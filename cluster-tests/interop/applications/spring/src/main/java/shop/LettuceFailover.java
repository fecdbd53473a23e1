package shop;

import io.lettuce.core.resource.Delay;
import io.lettuce.core.resource.NettyCustomizer;
import io.netty.channel.Channel;
import io.netty.channel.ChannelDuplexHandler;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelPromise;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
// In Spring Boot 3, this class is in org.springframework.boot.autoconfigure.data.redis.
import org.springframework.boot.data.redis.autoconfigure.ClientResourcesBuilderCustomizer;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/**
 * Lettuce asks a Sentinel only when its connection has closed. This closes a connection whose node is silent for two
 * seconds after a command. Lettuce then repeats its open commands at another node.
 */
@Configuration
class LettuceFailover {
    @Bean
    ClientResourcesBuilderCustomizer leaveFailedNode() {
        return resources -> resources
                .reconnectDelay(Delay.constant(Duration.ofMillis(200)))
                .nettyCustomizer(new NettyCustomizer() {
                    @Override
                    public void afterChannelInitialized(Channel channel) {
                        channel.pipeline().addFirst(new ConnectionCloser());
                    }
                });
    }

    private static class ConnectionCloser extends ChannelDuplexHandler {
        private Future<?> closing;

        @Override
        public void write(ChannelHandlerContext context, Object bytes, ChannelPromise promise) {
            if (closing == null) {
                closing = context.executor().schedule(() -> context.close(), 2, TimeUnit.SECONDS);
            }
            context.write(bytes, promise);
        }

        @Override
        public void channelRead(ChannelHandlerContext context, Object bytes) {
            if (closing != null) {
                closing.cancel(false);
                closing = null;
            }
            context.fireChannelRead(bytes);
        }

        /** After a reset, Lettuce would fail its oldest open command, and repeat only the others. */
        @Override
        public void exceptionCaught(ChannelHandlerContext context, Throwable error) {
            if (error instanceof IOException) {
                context.close();
            } else {
                context.fireExceptionCaught(error);
            }
        }
    }
}
