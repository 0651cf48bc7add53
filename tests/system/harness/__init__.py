"""Shared code for the system tests and benchmarks. It needs only the standard library.

checks       failing a test
ports        free ports on loopback
waiting      waiting for a condition, with a timeout
releases     the previous release, from which the upgrade tests start
processes    running a single program
targets      HTTP and TCP servers inside the test's process
traffic      HTTP requests, one at a time or at a steady rate
isolation    running a test in its own network namespace
fleet        orchestrators and nodes on loopback
https_fleet  the same, with a certificate and an HTTPS client
namespaces   orchestrators and nodes on machines that are network namespaces
"""
