"""The files of a Django app's folder `management/commands`."""
