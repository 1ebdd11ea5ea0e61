"""The web page of the HTTP port."""
