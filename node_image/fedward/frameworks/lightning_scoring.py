"""Score the global model with a LightningModule's `validation_step`, during or outside `Trainer.fit`.

`Trainer.validate` cannot be called during `fit`, so this module runs the Trainer's validation loop itself.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sized
from contextlib import ExitStack, contextmanager
from typing import Any

from torch.utils.data import DataLoader, DistributedSampler

from fedward.client import Federation
from fedward.frameworks.checks import refuse
from fedward.frameworks.notes import note
from fedward.frameworks.overrides import do_nothing, replaced
from fedward.frameworks.rounds import with_count
from fedward.frameworks.schedules import Snapshot
from fedward.models import arrays_of, load_into
from fedward.task import Metric


class Scorer:
    """Runs `validation_step` on all validation or test cases, without the script's callbacks.

    Args:
        federation: the result of `connect`.
        package: `lightning.pytorch` or `pytorch_lightning`.
        trainer: the script's Trainer.
        model: its LightningModule.
        validation: the loaders that `fit` has received, if any.
        datamodule: the LightningDataModule, if any.
        test: the loader of the test cases, a function that returns it, or the owner of a `test_dataloader`.
    """

    def __init__(
        self,
        federation: Federation,
        package: Any,
        trainer: Any,
        model: Any,
        validation: Any,
        datamodule: Any,
        test: Any,
    ) -> None:
        self._federation = federation
        self._cases = 0
        self._package = package
        self._trainer = trainer
        self._model = model
        self._validation = validation
        self._datamodule = datamodule
        self._test = test
        self._owners = [model] if datamodule is None else [datamodule, model]  # of the data hooks
        self._test_owner = None
        if isinstance(test, package.LightningDataModule | package.LightningModule):
            # The validation loop would ask it for its validation cases.
            if not self._overrides(test, "test_dataloader"):
                refuse(f"test= got a {type(test).__name__} without test_dataloader; add it, or pass the test loader")
            self._test = test.test_dataloader
            self._test_owner = test
        self._has_step = self._overrides(model, "validation_step")
        if test is not None and not self._has_step:
            refuse("the test cases are scored by validation_step, which the model lacks; add it, or pass evaluate=")

    def __call__(self, tests: bool) -> Mapping[str, Metric]:
        """Return what `validation_step` and the module's hooks log for an epoch."""
        has_loader = self._validation is not None or any(self._overrides(o, "val_dataloader") for o in self._owners)
        if not tests and not (self._has_step and has_loader):
            return {}
        trainer = self._trainer
        with ExitStack() as stack:
            # Callbacks would swap in the site's moving average, or save checkpoints.
            stack.enter_context(replaced(trainer, callbacks=[]))
            stack.enter_context(replaced(self._model, configure_callbacks=do_nothing))
            stack.enter_context(replaced(trainer._logger_connector, log_metrics=do_nothing))
            # Each process scores all cases, because `self.log` reports only its own share by default.
            stack.enter_context(replaced(trainer._accelerator_connector, use_distributed_sampler=False))
            # Tensors that are created in inference mode could not be trained with afterwards.
            stack.enter_context(replaced(trainer.validate_loop, verbose=False, inference_mode=False))
            stack.enter_context(self._loading_all_cases(tests))
            results = self._during_fit() if trainer.training else self._outside_fit(tests)
        means = {name: float(value) for result in results for name, value in result.items()}
        return with_count(self._federation, means, self._cases, tests=tests)

    def _during_fit(self) -> Any:
        trainer = self._trainer
        states = self._package.trainer.states
        monitored = dict(trainer.callback_metrics)
        # With manual optimisation, scripts step their schedulers in validation hooks.
        schedules = Snapshot(config.scheduler for config in trainer.lr_scheduler_configs)
        with (
            replaced(trainer.state, fn=states.TrainerFn.VALIDATING, stage=states.RunningStage.VALIDATING),
            replaced(trainer._logger_connector, _first_loop_iter=None),
        ):
            results = trainer.validate_loop.run()
            trainer._logger_connector.reset_results()
            trainer.callback_metrics.clear()
        trainer.callback_metrics.update(monitored)
        schedules.restore()
        return results

    def _outside_fit(self, tests: bool) -> Any:
        with ExitStack() as stack:
            has_fitted = bool(self._trainer.optimizers)
            tears_down = any(self._overrides(owner, "teardown") for owner in self._owners)
            for owner in self._owners:
                if has_fitted and not tears_down and not tests:
                    # Another `setup` could fill a cache again, or draw another split.
                    stack.enter_context(replaced(owner, prepare_data=do_nothing, setup=do_nothing))
                else:
                    # Most scripts build their validation data only for "fit".
                    stack.enter_context(self._setting_up(owner, "test" if tests else "fit"))
            if tests and self._test_owner is not None and self._test_owner not in self._owners:
                self._test_owner.prepare_data()
                self._test_owner.setup(stage="test")
            return self._trainer.validate(self._model, self._validation, datamodule=self._datamodule, verbose=False)

    @contextmanager
    def _setting_up(self, owner: Any, wanted: str) -> Iterator[None]:
        """Run a data hook's `setup` for another stage, and undo what it loads into the model."""
        setup = owner.setup

        def set_up(stage: str) -> None:  # noqa: ARG001
            weights = {name: values.copy() for name, values in arrays_of(self._model).items()}
            setup(stage=self._package.trainer.states.TrainerFn(wanted))
            load_into(self._model, weights)  # also if `setup` has compiled a part, which renames its tensors

        with replaced(owner, setup=set_up if self._overrides(owner, "setup") else setup):
            yield

    @contextmanager
    def _loading_all_cases(self, tests: bool) -> Iterator[None]:
        """Give the validation loop the right loaders, which exist only once the data hooks have run."""
        trainer = self._trainer
        loop = trainer.validate_loop
        setup_data = loop.setup_data

        def set_up() -> None:
            if tests:
                loop._data_source.instance = self._test() if callable(self._test) else self._test
            if loop._combined_loader is None or trainer.reload_dataloaders_every_n_epochs:
                with replaced(trainer, limit_val_batches=1.0):
                    setup_data()
                if math.inf in loop.max_batches and trainer.limit_val_batches:
                    setup_data()  # only the script's limit may end a loader without a length
            # A metric may come from any of several loaders.
            self._cases = min(map(_count_cases, loop._combined_loader.flattened), default=0)
            for loader in loop._combined_loader.flattened:
                if isinstance(loader, DataLoader):
                    _check_complete(loader)
                    stack.enter_context(_leaving_no_trace(loader))

        with ExitStack() as stack, replaced(loop, setup_data=set_up):
            yield

    def _overrides(self, owner: Any, hook: str) -> bool:
        return bool(self._package.utilities.model_helpers.is_overridden(hook, owner))


def _count_cases(loader: Any) -> int:
    """Return the number of cases that a loader yields; 0 if it is unknown."""
    if not isinstance(loader, DataLoader):
        return 0
    sampler = getattr(loader.batch_sampler, "sampler", loader.sampler)
    return next((len(cases) for cases in (sampler, loader.dataset) if isinstance(cases, Sized)), 0)


def _check_complete(loader: DataLoader[Any]) -> None:
    is_shared_out = isinstance(loader.sampler, DistributedSampler) and loader.sampler.num_replicas > 1
    if loader.drop_last or is_shared_out:
        statement = "the script's validation or test loader can leave cases out of the metrics"
        note("incomplete-loader", statement, "create it without drop_last and without a DistributedSampler")


@contextmanager
def _leaving_no_trace(loader: DataLoader[Any]) -> Iterator[None]:
    """Restore a loader's generator, which the training loader may share, and end workers that the block starts.

    Persistent workers draw their seed only once, and the script's own validation must still make that draw.
    """
    generator = loader.generator
    state = None if generator is None else generator.get_state()
    with replaced(loader, _iterator=loader._iterator):
        yield
    if generator is not None:
        generator.set_state(state)
