"""Finds the problems of volumes and their backups, for the doctor, plans and views."""
