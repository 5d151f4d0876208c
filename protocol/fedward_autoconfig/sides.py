"""Recognise labels that name a side of the body, which mirroring would swap.

A false match only costs some augmentation, and a missed one confuses two organs, so the patterns are generous.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable

# Whole words, in lower case and without accents.
_LEFT_RIGHT = r"""
    l | r | lt | rt | lh | rh | lft | rgt | li | re | sx | dx | sn | sin | dex | dxt | g | d | izq | der | esq | dir
    | [lr][va] | [lr]v(c|m|bp|myo|ot) | laa | [lr][uml]l | [lr][uml]q | [lr][aimpce]?ca | lad | lcx | [lr][si]?p[av]
    | [lr](kidney|lung|eye|lens|parotid|femur|hip|breast|adrenal|hippocampus) | [lr]k | [lr]ag
    | left\w* | \w*left | right\w* | \w*(?<!b)right | sinist\w+ | dext\w+ | link[se]\w* | recht[se]\w*
    | gauches? | droite?s? | izquierd\w+ | derech\w+ | izd[oa] | dch[oa] | destr[oaie] | esquerd\w+ | direit\w+
    | vanst\w+ | hoger | hogra | venstre | h[øo][jy]re | vasen | oikea | bal | jobb | stang\w* | drept\w* | dreapta
    | le[vw][aeiyo]j? | pra[vw][aeiyo]j? | lijev\w+ | desn[aieo] | sol | sag | kiri | kanan | trai | phai
    | с?лев\w* | с?прав\w* | лів\w+ | ляв\w* | д[ея]с[ен]\w+ | αριστερ\w+ | δεξι\w*
    | \w*يسر\w* | \w*يمن\w* | \w*يسار | \w*يمين | چپ | راست | \w*שמאל\w* | \w*ימי?[ןנ]\w*
"""
_FRONT_BACK = r"""
    ant | post | anter[io]\w* | poster[io]\w* | \w+(anterior|posterior) | ventral\w* | dorsal\w* | rostral\w*
    | front | back | rear | [ap]cl | vorder\w* | hinter\w* | vorne? | hinten | avant | arriere | voor\w* | achter\w*
    | przedn\w+ | tyln\w+ | predn\w+ | zadn\w+ | framre | bakre | arka | передн\w+ | задн\w+
"""
_FOOT_HEAD = r"""
    sup | inf | superi\w+ | inferi\w+ | supero\w+ | infero\w+ | \w+(superior|inferior) | upper\w* | lower\w*
    | top | bottom | [ck]ranial\w* | [ck]audal\w* | [lr][ul][lq] | [si]vc | ober\w* | unter\w* | oben | unten
    | haute? | bas | basse | boven\w* | onder\w* | gorn\w+ | doln\w+ | horni | ovre | nedre | ust | alt
    | верхн\w+ | нижн\w+
"""
_WORDS = [re.compile(pattern, re.VERBOSE) for pattern in (_LEFT_RIGHT, _FRONT_BACK, _FOOT_HEAD)]

# Anywhere in a name, for scripts without spaces or with combining vowels. 前列腺 and 前立腺 are the prostate.
_SIGNS = [
    re.compile("[左右좌왼]|오른|우[측심폐신엽안]|ซ้าย|ขวา|बाय|बाएं|बाईं|दाय|दाएं|दाईं|दाहिन"),
    re.compile("前(?![列立]腺)|[后後앞뒤]|[전후][방부엽]"),
    re.compile("[上下]|[상하][부엽악]|위쪽|아래"),
]


def sided_axes(label_names: Iterable[str]) -> frozenset[int]:
    """Return the axes of a volume that the names refer to: 0 left-right, 1 front-back, 2 foot-head.

    One name is enough: a model that marks only the left kidney must not mark the right one.
    """
    axes = set()
    for name in label_names:
        words = _words(name)
        composed = unicodedata.normalize("NFC", name)
        for axis in range(3):
            if _SIGNS[axis].search(composed) or any(map(_WORDS[axis].fullmatch, words)):
                axes.add(axis)
    return frozenset(axes)


def _words(name: str) -> list[str]:
    """Split Kidney_L, kidneyL and LKidney alike."""
    text = "".join(letter for letter in unicodedata.normalize("NFKD", name) if not unicodedata.combining(letter))
    text = re.sub(r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", " ", text)
    return re.findall(r"[a-zøłı]+|[^\W\d_a-z]+", text.lower())
