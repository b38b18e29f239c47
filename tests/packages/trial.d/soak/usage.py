"""What Tenure uses on the spared machine: sampled, judged and plotted."""
import csv
import statistics
from collections import defaultdict

import matplotlib.figure

from machines import SPARED, Violation, on

UNITS = ("tenure-server", "tenure-agent", "tenure-proxy", "tenure-run")
MEMORY, FILES, DISK, LOG = "Memory (MB)", "Open files", "Disk (MB)", "Log of each round (kB)"
# A figure has grown if it exceeds its earlier level by more than this share, plus this amount. The log of a round
# depends on the faults that were drawn, so it varies most.
NOISE = {MEMORY: (0.05, 1), FILES: (0, 2), DISK: (0.05, 1), LOG: (0.25, 0.2)}
# A repository must keep what is pushed to it. This is room for the three small objects of one commit.
COMMIT_MB = 0.0005
# The Raft log is deleted in segments of 16 MiB, one of which takes about four hours to fill here.
RAFT_LOG_MB = 18
# What a former primary saves before it rejoins is kept on purpose, up to the default `saved_bytes_max` of one service.
SAVED_WRITES_MB = 1024

# Prints the id, the anonymous and swapped memory in kB, and the open files of each of Tenure's lasting processes in a unit.
PROCESSES = """main=$(systemctl show --value -p MainPID {unit})
for pid in $main $(pgrep -P $main -f run-keeper); do
    echo $pid $(awk '/^(RssAnon|VmSwap)/ {{ kb += $2 }} END {{ print kb }}' /proc/$pid/status) $(ls /proc/$pid/fd | wc -l)
done"""


class Usage:
    def __init__(self):
        self.minutes = []
        self.pushes = []
        self.series = defaultdict(list)
        self.pids = {}

    def sample(self, minute, pushes):
        sample = {}
        for unit in UNITS:
            lines = on(SPARED, PROCESSES.format(unit=unit)).splitlines()
            pids, memory_kb, files = zip(*(map(int, line.split()) for line in lines))
            if self.pids.setdefault(unit, pids) != pids:
                raise Violation(f"{unit} on db-{SPARED} has restarted, although no fault has killed it")
            sample[MEMORY, unit] = sum(memory_kb) / 1e3
            sample[FILES, unit] = sum(files)
            logged = on(SPARED, f"journalctl --output cat --unit {unit} --cursor-file /run/{unit}.cursor | wc -c")
            sample[LOG, unit] = int(logged) / 1e3
        for directory in ("server", "agent", "agent/git", "agent/files"):
            # Files come and go while du runs.
            apart = "--exclude '*.wal'" + " --exclude git --exclude files --exclude tails" * (directory == "agent")
            used = on(SPARED, f"du -sk {apart} /var/lib/tenure/{directory} 2> /dev/null || true")
            sample[DISK, directory] = int(used.split()[0]) / 1e3
        segments = on(SPARED, "find /var/lib/tenure/server -ignore_readdir_race -name '*.wal' -printf '%k\\n'")
        sample[DISK, "Raft log"] = sum(map(int, segments.split())) / 1e3
        saved = on(SPARED, "du -sk /var/lib/tenure/agent/services/*/tails 2> /dev/null | cut -f 1")
        sample[DISK, "saved writes"] = sum(map(int, saved.split())) / 1e3
        self.minutes.append(minute)
        self.pushes.append(pushes)
        for key, value in sample.items():
            self.series[key].append(value)

    def trends(self):
        """Compares the last quarter of the run with the second. In the first, caches and the history fill up."""
        quarter = max(len(self.minutes) // 4, 1)
        for (quantity, name), values in sorted(self.series.items()):
            # Disk use rises and falls with each compaction, so its peaks count.
            level = max if quantity == DISK else statistics.mean
            earlier, later = level(values[quarter : 2 * quarter]), level(values[-quarter:])
            share, amount = NOISE[quantity]
            limit = (1 + share) * earlier + amount
            if name == "agent/git":
                limit += COMMIT_MB * (self.pushes[-1] - self.pushes[2 * quarter - 1])
            if name == "Raft log":
                limit = RAFT_LOG_MB
            if name == "saved writes":
                limit = SAVED_WRITES_MB
            trend = "grows" if later > limit else "ok"
            yield f"{quantity}, {name}: {trend}, from {earlier:.1f} to {later:.1f}"

    def save(self, path):
        with open(path, "w", newline="") as file:
            table = csv.writer(file)
            table.writerow(["Minutes", *(f"{quantity}: {name}" for quantity, name in self.series)])
            table.writerows(zip(self.minutes, *self.series.values()))

    def plot(self, path, title):
        figure = matplotlib.figure.Figure(figsize=(10, 6), layout="constrained")
        figure.suptitle(title)
        charts = dict(zip(NOISE, figure.subplots(2, 2).flat))
        for (quantity, name), values in self.series.items():
            charts[quantity].plot(self.minutes, values, label=name, linewidth=1)
        for quantity, chart in charts.items():
            chart.set(title=quantity, xlabel="Minutes", ylim=(0, None))
            chart.legend(fontsize="small")
        figure.savefig(path, metadata={"Software": None})
