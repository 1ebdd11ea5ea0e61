"""The client under gevent, web servers and Celery, and its benchmark. `run FOLDER` runs them."""
