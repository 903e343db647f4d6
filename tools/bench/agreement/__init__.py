"""Compare `hvc assess` and What if with 20 random labs of real processes.

Two failures are injected, each into a new lab. The second is also injected on top of the first, to check What if on a
degraded lab. A disagreement is shown with the lab file and the last facts. The defaults take about 20 minutes.
"""

from model.lab.lab_file import parse
from tools.bench.harness import BenchRun, entry, option, progress

from .labs import random_cases, random_lab
from .run import compare_in_new_lab


@entry()
@option("--labs", 20, "Labs.")
@option("--first", 1, "The seed of the first lab.", minimum=0)
@option("--time-scale", 0.2, "Raise this on a busy machine.")
async def command(run: BenchRun, labs: int, first: int, time_scale: float) -> None:
    verdicts = []
    for seed in range(first, first + labs):
        text = random_lab(seed)
        lab = parse(text)
        one, other = random_cases(lab, seed, 2)
        for case, then in ((one, other), (other, None)):
            for index, comparison in enumerate(await compare_in_new_lab(lab, case, run.folder, time_scale, then)):
                what = f"seed {seed}, {case}" + (f", then {comparison.case}" if index else "")
                progress(f"{'WRONG' if comparison.problems else 'ok':5} {what}: {comparison.after}")
                if comparison.problems:
                    progress("\n".join([*comparison.facts, text]))
                run.problems += [f"{what}: {name}: {problem}" for name, problem in comparison.problems.items()]
                verdicts.append(not comparison.problems)
    run.record("failures", injected=len(verdicts), as_predicted=sum(verdicts))
