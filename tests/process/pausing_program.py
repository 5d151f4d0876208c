"""The toy program, which pauses in round N while the site's data folder has a file `pause-N`."""

import time

import toy_program

import fedward


def work(model: toy_program.Model, site: str, task: fedward.Task) -> int:
    pause = fedward.job().folders[0] / f"pause-{task.round}"
    while pause.exists() and not task.stopped:
        time.sleep(0.05)
    return toy_program.work(model, site, task)


if __name__ == "__main__":
    toy_program.main(work)
