from django.http import JsonResponse
from django.urls import path
from notes.models import Note


def list_notes(request):
    for word in request.GET:
        Note.objects.create(word=word)
    published = Note.objects.exclude(published_by="").order_by("word")
    return JsonResponse({"title": "release 1", "notes": list(published.values())})


urlpatterns = [path("", list_notes)]
