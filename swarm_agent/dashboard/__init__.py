"""What people see at a glance: facts of the swarm (``facts``) as web pages (``pages``) and as the terminal screen of ``swarmctl top``.

Pure: it takes the state and the time, and gives structs and text. ``api.dashboard.serving`` serves it. It has no rights of its own, changes nothing, and shows neither
secrets nor values of environment variables.
"""
