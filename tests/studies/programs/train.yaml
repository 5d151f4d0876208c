# A researcher's MONAI bundle.
imports:
  - $from scripts.bundle_cases import find_cases
  - $import scripts
dataset_dir: ./data
epochs: 1
device: $torch.device('cpu')
cases: $find_cases(@dataset_dir)
network: $scripts.networks.segmenter()
optimizer:
  _target_: torch.optim.Adam
  params: $@network.parameters()
  lr: 0.03

train:
  dataset:
    _target_: CacheDataset
    data: $[case for number, case in enumerate(@cases) if number % 5 != 1]
    transform: $scripts.bundle_cases.read
    progress: false
  dataloader:
    _target_: DataLoader
    dataset: '@train#dataset'
    batch_size: 8
    shuffle: true
  trainer:
    _target_: SupervisedTrainer
    device: '@device'
    max_epochs: '@epochs'
    train_data_loader: '@train#dataloader'
    prepare_batch: $scripts.bundle_cases.training_batch
    network: '@network'
    loss_function: $scripts.networks.segmentation_loss
    optimizer: '@optimizer'
    decollate: false

validate:
  dataset:
    _target_: CacheDataset
    data: $@cases[1::5]
    transform: $scripts.bundle_cases.read
    progress: false
  dataloader:
    _target_: DataLoader
    dataset: '@validate#dataset'
    batch_size: 8
  evaluator:
    _target_: SupervisedEvaluator
    device: '@device'
    val_data_loader: '@validate#dataloader'
    network: '@network'
    key_val_metric:
      dice:
        _target_: MeanDice
        include_background: false
        output_transform: $scripts.bundle_cases.one_hot
