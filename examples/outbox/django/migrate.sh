#!/bin/sh
# Generates the first migration from the models, and applies it to the database DATABASE_URL.
set -e
python manage.py makemigrations shop
python manage.py migrate
