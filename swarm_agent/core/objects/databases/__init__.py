"""Recognizes database servers, and the directories with their data. Pure."""
