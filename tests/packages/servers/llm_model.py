"""Writes a one-layer Llama model with random weights to the given path. Runs in gguf's own environment."""

import string
import sys

import gguf
import numpy

WIDTH = 64

letters = [*string.ascii_letters, *string.digits, *string.punctuation, "▁"]
tokens = ["<unk>", "<s>", "</s>", *(f"<0x{byte:02X}>" for byte in range(256)), *letters]
kind = gguf.TokenType
model = gguf.GGUFWriter(sys.argv[1], "llama")
model.add_context_length(1024)
model.add_embedding_length(WIDTH)
model.add_feed_forward_length(WIDTH)
model.add_block_count(1)
model.add_head_count(1)
model.add_layer_norm_rms_eps(1e-5)
model.add_tokenizer_model("llama")
model.add_token_list(tokens)
model.add_token_scores([0.0] * len(tokens))
model.add_token_types(
    [kind.UNKNOWN, kind.CONTROL, kind.CONTROL, *[kind.BYTE] * 256, *[kind.NORMAL] * len(letters)]
)

chance = numpy.random.default_rng(1)
output = chance.standard_normal((len(tokens), WIDTH), "f")
output[: -len(letters)] = 0  # generate only characters, never the end token
model.add_tensor("output.weight", output)
model.add_tensor("token_embd.weight", chance.standard_normal((len(tokens), WIDTH), "f"))
for name in ("output_norm", "blk.0.attn_norm", "blk.0.ffn_norm"):
    model.add_tensor(f"{name}.weight", numpy.ones(WIDTH, "f"))
for name in ("attn_q", "attn_k", "attn_v", "attn_output", "ffn_gate", "ffn_up", "ffn_down"):
    model.add_tensor(f"blk.0.{name}.weight", chance.standard_normal((WIDTH, WIDTH), "f") / 4)
model.write_header_to_file()
model.write_kv_data_to_file()
model.write_tensors_to_file()
model.close()
