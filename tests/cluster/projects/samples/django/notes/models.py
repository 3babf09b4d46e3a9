from django.db import models


class Note(models.Model):
    word = models.TextField(primary_key=True)
    published_by = models.TextField(default="")
