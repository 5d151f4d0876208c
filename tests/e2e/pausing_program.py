"""The toy program, which pauses in its second round while the site's data folder has a file `pause`."""

import time

import toy_program

import fedward


def work(model: toy_program.Model, site: str, task: fedward.Task) -> int:
    while task.round == 2 and (fedward.job().folders[0] / "pause").exists():
        time.sleep(0.1)
    return toy_program.work(model, site, task)


if __name__ == "__main__":
    toy_program.main(work)
