"""The system tests whose machines are network namespaces. They need root."""
