import time

import django
from django.apps import apps

django.setup()
while True:
    apps.get_model("notes.Note").objects.filter(published_by="").update(published_by="worker of release 1")
    time.sleep(1)
