package example.curfew.session;

import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.session.data.redis.ReactiveRedisSessionRepository;
import reactor.core.publisher.Mono;

/**
 * Treats a revoked session as missing. The reactive repository deletes every session that it doesn't find, and a node
 * refuses to delete one that was just revoked, which would fail each request that carries its cookie.
 */
final class RevokedReactiveSessions implements BeanPostProcessor {
    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (!(bean instanceof ReactiveRedisSessionRepository)) {
            return bean;
        }
        // A subclass can't override findById, because its session type isn't public.
        var proxy = new ProxyFactory(bean);
        proxy.setProxyTargetClass(true);
        proxy.addAdvice((MethodInterceptor) call -> call.getMethod().getName().equals("findById")
                ? ((Mono<?>) call.proceed()).onErrorComplete(RevokedReactiveSessions::isLateSave)
                : call.proceed());
        return proxy.getProxy();
    }

    private static boolean isLateSave(Throwable error) {
        return String.valueOf(NestedExceptionUtils.getMostSpecificCause(error).getMessage()).startsWith("LATESAVE ");
    }
}
