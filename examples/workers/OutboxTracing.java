package shop;

import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.propagation.Propagator;
import java.util.StringJoiner;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;

/**
 * Makes the span in which a transaction begins the parent of the events that it sends or schedules.
 * Copy this file into a service that uses spring-boot-starter-opentelemetry. The Java agent does not need it.
 */
@Component
record OutboxTracing(Tracer tracer, Propagator propagator, ObjectProvider<JdbcTemplate> database)
        implements TransactionExecutionListener {
    @Override
    public void afterBegin(TransactionExecution transaction, Throwable failure) {
        var context = tracer.currentTraceContext().context();
        if (failure != null || context == null || transaction.isReadOnly()) {
            return;
        }
        var lines = new StringJoiner("\n");
        propagator.inject(context, lines, (all, name, value) -> all.add(name + "=" + value));
        try {
            database.getObject().queryForList("SELECT set_config('pillion.taken_context', ?, true)", lines.toString());
        } catch (DataAccessException error) {
            // Spring would not end the transaction if this method threw. The next statement fails instead.
            LoggerFactory.getLogger(OutboxTracing.class).warn("cannot set the outbox's trace context", error);
        }
    }
}
