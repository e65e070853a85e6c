"""Runs Django's commands on the database DATABASE_URL."""

import dj_database_url
from django.conf import settings
from django.core.management import execute_from_command_line

settings.configure(INSTALLED_APPS=["shop"], DATABASES={"default": dj_database_url.config()})
execute_from_command_line()
