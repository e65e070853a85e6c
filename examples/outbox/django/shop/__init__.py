"""A Django application with an outbox."""
