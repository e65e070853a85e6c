"""The app that provides the command `handle_events`."""

from django.apps import AppConfig


class WorkerConfig(AppConfig):
    name = "pillion_worker.django"
    label = "pillion_worker"
