"""A plug-in of pytest that prints what each file of tests costs, to decide what runs in CI.

Processor time includes that of servers and other child processes. It is counted when they end.
"""

import os
from collections import Counter

import pytest


def processor_seconds() -> float:
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


class FileTimes:
    """Workers put their processor time into their reports, and the main process adds it up."""

    def __init__(self) -> None:
        self.counted_s = 0.0
        self.processor_s = Counter()
        self.elapsed_s = Counter()

    def pytest_runtest_logstart(self):
        self.counted_s = processor_seconds()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        report.processor_s = processor_seconds() - self.counted_s
        self.counted_s += report.processor_s
        return report

    def pytest_runtest_logreport(self, report):
        # The report of a worker that crashed is made by the main process.
        self.processor_s[report.fspath] += getattr(report, "processor_s", 0.0)
        self.elapsed_s[report.fspath] += report.duration

    def pytest_terminal_summary(self, terminalreporter):
        if not self.processor_s:
            return
        terminalreporter.section("seconds by file")
        terminalreporter.line("processor  elapsed")
        for file, processor_s in self.processor_s.most_common():
            terminalreporter.line(f"{processor_s:9.1f} {self.elapsed_s[file]:8.1f}  {file}")
        terminalreporter.line(f"{self.processor_s.total():9.1f} {self.elapsed_s.total():8.1f}  all")
