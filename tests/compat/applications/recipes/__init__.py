"""Applications with the code of docs/clients.md, behind a proxy and in Sentinel mode.

All programs do the same. Two producers add jobs until the file APPLICATION_STOP exists, and add a job again
after an error. The notes are `added JOB`, `ran JOB` and, from each producer, `stopped NUMBER`. Each error or
warning that a program gets or logs begins a line of its output with `PROBLEM`.
"""
