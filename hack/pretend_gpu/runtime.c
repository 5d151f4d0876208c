/* A CUDA runtime whose cards have main memory. It launches no kernel; pretend_kernels.py computes instead.
   All processes that name the same file in PRETEND_GPU_LEDGER share the memory of the cards in PRETEND_GPU_CARDS. */
#include <cuda_runtime_api.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { PAGE = 4096, MOST_CARDS = 8, MOST_PROCESSES = 65536, CONTEXT_BYTES = 300 << 20 };

static __thread cudaError_t last_error;
static __thread int current_device;

cudaError_t cudaGetLastError(void) {
  cudaError_t error = last_error;
  last_error = cudaSuccess;
  return error;
}

/* Cards. A device is a position in CUDA_VISIBLE_DEVICES, and a card's number is its position in PRETEND_GPU_CARDS. */

struct card {
  int number, capability;
  long bytes;
};

/* Return an entry of a list with commas; an empty text if the list is shorter. */
static const char *entry(const char *list, int index) {
  if (!list || index < 0) return "";
  if (index == 0) return list;
  const char *comma = strchr(list, ',');
  return comma ? entry(comma + 1, index - 1) : "";
}

/* Return the card of a device. Its capability is 0 if there is no such device. */
static struct card card_of(int device) {
  struct card card = {.number = device};
  const char *visible = getenv("CUDA_VISIBLE_DEVICES");
  if (visible && sscanf(entry(visible, device), "%d", &card.number) != 1) return card;
  if (card.number >= MOST_CARDS) return card;
  sscanf(entry(getenv("PRETEND_GPU_CARDS"), card.number), "%d:%ld", &card.capability, &card.bytes);
  card.bytes <<= 20;
  return card;
}

cudaError_t cudaGetDeviceCount(int *count) {
  *count = 0;
  while (card_of(*count).capability) ++*count;
  return *count ? cudaSuccess : cudaErrorNoDevice;
}

cudaError_t cudaGetDeviceProperties(struct cudaDeviceProp *properties, int device) {
  struct card card = card_of(device);
  *properties = (struct cudaDeviceProp){
      .name = "Pretend GPU",
      .totalGlobalMem = card.bytes,
      .major = card.capability / 10,
      .minor = card.capability % 10,
      .warpSize = 32,
      .multiProcessorCount = 40,
      .maxThreadsPerMultiProcessor = 1024,
  };
  return cudaSuccess;
}

cudaError_t cudaGetDevice(int *device) {
  *device = current_device;
  return cudaSuccess;
}

cudaError_t cudaSetDevice(int device) {
  if (!card_of(device).capability) return last_error = cudaErrorInvalidDevice;
  current_device = device;
  return cudaSuccess;
}

cudaError_t cudaDriverGetVersion(int *version) {
  *version = CUDART_VERSION;
  return cudaSuccess;
}

int cuDevicePrimaryCtxGetState(int device, unsigned *flags, int *is_active) {
  *flags = 0;
  *is_active = 1;
  return 0;
}

/* Memory. The ledger has an account for each process, which counts for as long as that process lives. */

static struct account {
  long process, bytes[MOST_CARDS];
} *ledger, *own;

/* The page before each allocation. */
struct header {
  size_t size;
  int card;
};

static void open_account(void) {
  size_t size = MOST_PROCESSES * sizeof *ledger;
  int file = open(getenv("PRETEND_GPU_LEDGER"), O_RDWR | O_CREAT, 0600);
  if (ftruncate(file, size)) abort();
  ledger = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  close(file);
  own = ledger;
  while (!__sync_bool_compare_and_swap(&own->process, 0, getpid())) own++;
}

/* A real card gets its memory back when a process ends, even before the parent has collected the exit code. */
static int is_alive(long process) {
  char path[32], state = 'Z';
  if (kill(process, 0)) return 0;
  snprintf(path, sizeof path, "/proc/%ld/stat", process);
  FILE *file = fopen(path, "re");
  if (!file) return 0;
  int found = fscanf(file, "%*d (%*[^)]) %c", &state);
  fclose(file);
  return found != 1 || state != 'Z';
}

static size_t free_bytes(struct card card) {
  if (!own) open_account();
  if (!own->bytes[card.number]) own->bytes[card.number] = CONTEXT_BYTES;
  long left = card.bytes;
  for (struct account *each = ledger; each->process; each++) {
    if (each == own || is_alive(each->process)) left -= each->bytes[card.number];
  }
  return left > 0 ? left : 0;
}

cudaError_t cudaMemGetInfo(size_t *left, size_t *total) {
  struct card card = card_of(current_device);
  *left = free_bytes(card);
  *total = card.bytes;
  return cudaSuccess;
}

cudaError_t cudaMalloc(void **memory, size_t size) {
  struct card card = card_of(current_device);
  if (size > free_bytes(card)) return last_error = cudaErrorMemoryAllocation;
  int flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE;
  struct header *header = mmap(NULL, PAGE + size, PROT_READ | PROT_WRITE, flags, -1, 0);
  if (header == MAP_FAILED) return last_error = cudaErrorMemoryAllocation;
  madvise(header, PAGE + size, MADV_DONTFORK); /* a forked loader cannot read a card */
  *header = (struct header){size, card.number};
  own->bytes[card.number] += size;
  *memory = (char *)header + PAGE;
  return cudaSuccess;
}

cudaError_t cudaFree(void *memory) {
  if (!memory) return cudaSuccess;
  struct header *header = (struct header *)((char *)memory - PAGE);
  own->bytes[header->card] -= header->size;
  munmap(header, PAGE + header->size);
  return cudaSuccess;
}

cudaError_t cudaHostAlloc(void **memory, size_t size, unsigned flags) {
  return posix_memalign(memory, PAGE, size) ? cudaErrorMemoryAllocation : cudaSuccess;
}

cudaError_t cudaFreeHost(void *memory) {
  free(memory);
  return cudaSuccess;
}

cudaError_t cudaPointerGetAttributes(struct cudaPointerAttributes *attributes, const void *memory) {
  memset(attributes, 0, sizeof *attributes);
  return cudaSuccess;
}

cudaError_t cudaMemcpy(void *to, const void *from, size_t size, enum cudaMemcpyKind kind) {
  memmove(to, from, size);
  return cudaSuccess;
}

cudaError_t cudaMemcpyAsync(void *to, const void *from, size_t size, enum cudaMemcpyKind kind, cudaStream_t stream) {
  return cudaMemcpy(to, from, size, kind);
}

cudaError_t cudaMemsetAsync(void *to, int value, size_t size, cudaStream_t stream) {
  memset(to, value, size);
  return cudaSuccess;
}

/* Kernels. One that was not replaced fails, instead of leaving its result unwritten. */

cudaError_t cudaLaunchKernel(const void *kernel, dim3 grid, dim3 block, void **given, size_t size, cudaStream_t stream) {
  return last_error = cudaErrorNotSupported;
}
cudaError_t __cudaLaunchKernel(void) { return last_error = cudaErrorNotSupported; }
unsigned __cudaPushCallConfiguration(void) { return last_error = cudaErrorNotSupported; }

/* Streams and events. All work is done at once, so there is nothing to wait for. */

static cudaError_t create(void **handle) {
  static long latest = PAGE;
  *handle = (void *)__sync_add_and_fetch(&latest, 16);
  return cudaSuccess;
}

cudaError_t cudaDeviceGetStreamPriorityRange(int *least, int *greatest) {
  *least = 0;
  *greatest = -3;
  return cudaSuccess;
}

cudaError_t cudaStreamIsCapturing(cudaStream_t stream, enum cudaStreamCaptureStatus *status) {
  *status = cudaStreamCaptureStatusNone;
  return cudaSuccess;
}

cudaError_t cudaStreamGetCaptureInfo(cudaStream_t stream, enum cudaStreamCaptureStatus *status, unsigned long long *id,
                                     cudaGraph_t *graph, const cudaGraphNode_t **nodes,
                                     const cudaGraphEdgeData **edges, size_t *count) {
  return cudaStreamIsCapturing(stream, status);
}

cudaError_t cudaStreamCreateWithPriority(cudaStream_t *stream, unsigned flags, int priority) {
  return create((void **)stream);
}
cudaError_t cudaThreadExchangeStreamCaptureMode(enum cudaStreamCaptureMode *mode) { return cudaSuccess; }
cudaError_t cudaEventQuery(cudaEvent_t event) { return cudaSuccess; }
cudaError_t cudaEventSynchronize(cudaEvent_t event) { return cudaSuccess; }
cudaError_t cudaStreamWaitEvent(cudaStream_t stream, cudaEvent_t event, unsigned flags) { return cudaSuccess; }
cudaError_t cudaStreamSynchronize(cudaStream_t stream) { return cudaSuccess; }
cudaError_t cudaDeviceSynchronize(void) { return cudaSuccess; }

/* An event holds the time at which it was recorded. */

struct CUevent_st {
  struct timespec time;
};

cudaError_t cudaEventCreateWithFlags(cudaEvent_t *event, unsigned flags) {
  *event = calloc(1, sizeof **event);
  return *event ? cudaSuccess : cudaErrorMemoryAllocation;
}

cudaError_t cudaEventRecord(cudaEvent_t event, cudaStream_t stream) {
  clock_gettime(CLOCK_MONOTONIC, &event->time);
  return cudaSuccess;
}

cudaError_t cudaEventRecordWithFlags(cudaEvent_t event, cudaStream_t stream, unsigned flags) {
  return cudaEventRecord(event, stream);
}

cudaError_t cudaEventElapsedTime(float *milliseconds, cudaEvent_t start, cudaEvent_t end) {
  *milliseconds = 1e3 * (end->time.tv_sec - start->time.tv_sec) + 1e-6 * (end->time.tv_nsec - start->time.tv_nsec);
  return cudaSuccess;
}

cudaError_t cudaEventDestroy(cudaEvent_t event) {
  free(event);
  return cudaSuccess;
}
