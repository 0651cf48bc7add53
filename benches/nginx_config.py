"""Settings that replace nginx's compiled-in defaults, so that the builds of Debian and conda-forge both start."""

# conda-forge's default group does not exist on Debian, and a user namespace has no user but root.
USER = "user root;"
# These paths are relative to the folder that `-p` names.
TEMPORARY_PATHS = " ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
